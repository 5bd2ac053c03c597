//! The planner decides which member gets which shards of one keyspace. It does no IO.
//!
//! Each process that serves the keyspace has a planner. Only the one whose process holds the
//! planner's lease acts. Safety does not depend on there being one, but on the swap (S2): a plan
//! passes a shard on only if that rests on facts that cannot become false again, and the store
//! checks them once more.
//!
//! [`Planner`] keeps the requests and the timers, `view` joins the document with the members, and
//! `fixed` and `dense` propose new documents.

mod dense;
mod fixed;
mod next_deadline;
mod proposal;
mod term;
mod view;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use crate::assignment::{PlannerFence, StoredDocument, Swapped};
use crate::document::{BadDocument, Document, Layout, MemberLife, Mismatch};
use crate::errors::ErrorKind;
use crate::member::{Eviction, Snapshot};
use crate::names::Keyspace;
use crate::names::MemoryId;
use crate::numbers::{Epoch, FencingToken};
use crate::routing::Routing;
use crate::strategy::Strategy;
use crate::time::Moment;
use crate::trust::LeaseTiming;
use term::PlannerTerm;

/// How a dense keyspace passes from one cut to the next. A cut is its division into one part per
/// member (S11).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub enum Handoff {
    /// Every part of the old cut is given back before any part of the new one is granted.
    #[default]
    Barrier,
    /// The new cut is granted at once. Old and new parts overlap until all members have read it.
    Immediate,
}

/// The settings of a planner.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct PlannerConfig {
    /// The keyspace to plan.
    pub keyspace: Keyspace,
    /// How the keyspace is divided into shards. All its members must agree.
    pub layout: Layout,
    /// The hash that maps keys to shards. All its members must agree.
    pub routing: Routing,
    /// How a dense keyspace passes from one cut to the next. Ignored in the fixed layout.
    pub handoff: Handoff,
    /// Members that join within this time after a change are gathered into one plan (S6). Default 1
    /// s.
    pub reshard_interval: Duration,
    /// How long the shards of a member with a static name are kept for its return (S5). Default
    /// zero: not at all.
    pub grace_period: Duration,
    /// How long a member may drain a shard. It is evicted if no ack arrives within one more TTL
    /// (S4). Default 10 s.
    pub drain_timeout: Duration,
    /// The TTL of the members. The planner's own timeouts are derived from it. Default 10 s.
    pub ttl: Duration,
}

impl PlannerConfig {
    /// Settings with default timing.
    pub fn new(keyspace: Keyspace, layout: Layout, routing: Routing) -> Self {
        Self {
            keyspace,
            layout,
            routing,
            handoff: Handoff::default(),
            reshard_interval: Duration::from_secs(1),
            grace_period: Duration::ZERO,
            drain_timeout: Duration::from_secs(10),
            ttl: crate::trust::DEFAULT_TTL,
        }
    }
}

/// The input of the planner. Each request is answered exactly once, under its number.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PlannerEvent {
    /// This process holds the planner's lease.
    Leading {
        /// The fencing token of the lease.
        token: FencingToken,
    },
    /// This process no longer holds the planner's lease.
    Lost,
    /// A heartbeat of this process, or its join, was answered, so the store can be reached.
    Beat {
        /// The store identity (G4).
        memory: MemoryId,
    },
    /// A hint: the members or their reports may have changed.
    Changed,
    /// The answer to [`PlannerAction::Lead`].
    LeadAnswered {
        /// The number of the request.
        request: u64,
        /// The result.
        answer: Result<PlannerFence, ErrorKind>,
    },
    /// The answer to [`PlannerAction::Load`].
    LoadAnswered {
        /// The number of the request.
        request: u64,
        /// The result.
        answer: Result<Option<StoredDocument>, ErrorKind>,
    },
    /// The answer to [`PlannerAction::ReadSnapshot`].
    SnapshotAnswered {
        /// The number of the request.
        request: u64,
        /// The result.
        answer: Result<Arc<Snapshot>, ErrorKind>,
    },
    /// The answer to [`PlannerAction::Swap`].
    SwapAnswered {
        /// The number of the request.
        request: u64,
        /// The result.
        answer: Result<Swapped, ErrorKind>,
    },
    /// The answer to [`PlannerAction::Evict`].
    EvictAnswered {
        /// The incarnation that was to be evicted.
        life: MemberLife,
        /// The result.
        answer: Result<Eviction, ErrorKind>,
    },
    /// A deadline has come.
    Tick,
}

/// The actions that the driver must perform, in this order, without waiting for answers. Those come
/// back as events.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PlannerAction {
    /// Shut out planners with a lower token, and read the document.
    Lead {
        /// The number to repeat in the answer.
        request: u64,
        /// Our token.
        token: FencingToken,
    },
    /// Read the document.
    Load {
        /// The number to repeat in the answer.
        request: u64,
    },
    /// Read all members.
    ReadSnapshot {
        /// The number to repeat in the answer.
        request: u64,
    },
    /// Replace the document.
    Swap(PlannedSwap),
    /// Evict a member: the store refuses its heartbeats from now on (S4, G7).
    Evict {
        /// The incarnation to evict.
        life: MemberLife,
        /// The reason, for the log.
        cause: EvictCause,
    },
    /// Release the planner's lease, and do not campaign for a while.
    Resign {
        /// How long not to campaign.
        cool_down: Duration,
        /// The reason.
        cause: ResignCause,
    },
}

/// A new document, ready to be swapped in.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct PlannedSwap {
    /// The number to repeat in the answer.
    pub request: u64,
    /// Our token.
    pub token: FencingToken,
    /// The epoch of the document to replace.
    pub expected: Option<Epoch>,
    /// The highest epoch we have seen (K1).
    pub floor: Option<Epoch>,
    /// The incarnations that the document counts as ended.
    pub ended: Vec<MemberLife>,
    /// The new document, encoded.
    pub document: Bytes,
    /// How many shards it changes.
    pub summary: Summary,
}

/// How many shards a plan changes, by kind of change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct Summary {
    /// Shards that are granted to a member.
    pub granted: usize,
    /// Shards that their owners must drain.
    pub revoked: usize,
    /// Shards that nobody owns for now.
    pub freed: usize,
}

impl Summary {
    /// Whether no shard changes. Then the plan is not written (S6).
    pub const fn is_empty(&self) -> bool {
        self.granted == 0 && self.revoked == 0 && self.freed == 0
    }
}

/// Why a member is evicted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum EvictCause {
    /// It has not given back a revoked shard in time (S4).
    Overran,
    /// The document names it, but the store has no record of it (G7).
    Missing,
}

/// Why a planner releases its lease.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ResignCause {
    /// A planner with a higher token leads.
    #[error("a planner with the higher token {by} leads")]
    Superseded {
        /// The higher token. A later lease of ours must exceed it (K1).
        by: FencingToken,
    },
    /// No planning round was completed for three TTLs. Another process may be able to (S9).
    #[error("no round of planning could be finished for too long")]
    Stuck,
    /// The stored layout or routing differs from our settings (H11).
    #[error(transparent)]
    Mismatch(Mismatch),
    /// The stored document cannot be read, or the new one cannot be written (S10).
    #[error(transparent)]
    Document(BadDocument),
    /// The store rejects the request for good.
    #[error("the store rejects what the planner asks for")]
    Rejected,
}

/// The least time between two reads of the members, however many hints arrive.
const MIN_REFRESH_INTERVAL: Duration = Duration::from_millis(5);

/// The planner of one keyspace, in one process.
#[derive(Debug, Clone)]
pub struct Planner {
    config: PlannerConfig,
    strategy: Arc<dyn Strategy>,
    requests: u64,
    /// The highest epoch that this planner has seen.
    floor: Option<Epoch>,
    /// The last document that this planner knew. It is the start of the next plan if the store lost
    /// its own (G4).
    last_document: Option<Document>,
    /// The store identity at the last heartbeat.
    identity: Option<MemoryId>,
    last_beat: Option<Moment>,
    /// Before this time no member is counted as ended (G4).
    recovery_ends_at: Moment,
    term: Option<Box<PlannerTerm>>,
}

impl Planner {
    /// A planner that does not lead.
    pub fn new(config: PlannerConfig, strategy: Arc<dyn Strategy>) -> Self {
        Self {
            config,
            strategy,
            requests: 0,
            floor: None,
            last_document: None,
            identity: None,
            last_beat: None,
            recovery_ends_at: Moment::ZERO,
            term: None,
        }
    }

    /// Handles one event, and returns the actions to perform, in order.
    #[must_use]
    pub fn step(&mut self, now: Moment, event: PlannerEvent) -> Vec<PlannerAction> {
        let mut out = Vec::new();
        let mut term = self.term.take();
        let handled = self.handle(now, &mut term, event);
        if let Some(mut term) = term {
            match handled.and_then(|()| self.advance(now, &mut term, &mut out)) {
                Ok(()) => self.term = Some(term),
                Err(cause) => out.push(self.resignation(cause)),
            }
        }
        out
    }

    /// When the driver must next deliver [`PlannerEvent::Tick`].
    pub fn deadline(&self) -> Option<Moment> {
        let term = self.term.as_ref()?;
        Some(term.deadline().min(self.stuck_at(term)))
    }

    /// Tells the planner that this process could not reach the store for a ttl or more, until `at`.
    /// That may have been before this planner was created. The other members could not reach the
    /// store either, so none is counted as ended for one ttl (G4).
    pub fn came_back(&mut self, at: Moment) {
        let spared_until = at + LeaseTiming::with_drift(self.config.ttl);
        self.recovery_ends_at = self.recovery_ends_at.max(spared_until);
    }

    /// Whether this process plans.
    pub fn is_leading(&self) -> bool {
        self.term.is_some()
    }

    /// The last document that this planner knew. While it leads, that is the stored one.
    pub fn document(&self) -> Option<&Document> {
        self.last_document.as_ref()
    }

    /// Applies an event. Here and in the functions below, an error ends the term.
    fn handle(
        &mut self,
        now: Moment,
        term: &mut Option<Box<PlannerTerm>>,
        event: PlannerEvent,
    ) -> Result<(), ResignCause> {
        let ttl = self.config.ttl;
        match (event, term.as_deref_mut()) {
            (PlannerEvent::Leading { token }, _) => {
                *term = Some(Box::new(PlannerTerm::new(token, now)));
            }
            (PlannerEvent::Lost, _) => *term = None,
            (PlannerEvent::Beat { memory }, term) => self.beat(now, term, memory),
            // Hints and answers concern only a planner that leads.
            (PlannerEvent::Tick, _) | (_, None) => {}
            (PlannerEvent::Changed, Some(term)) => term.members_changed(),
            (PlannerEvent::LeadAnswered { request, answer }, Some(term)) => match answer {
                _ if !term.awaits_lead(request) => {}
                Ok(PlannerFence::Led(stored)) => {
                    term.led = true;
                    self.accept_document(now, term, stored)?;
                }
                Ok(PlannerFence::Fenced { by }) => return Err(ResignCause::Superseded { by }),
                Err(error) => term.request_failed(now, error, ttl)?,
            },
            (PlannerEvent::LoadAnswered { request, answer }, Some(term)) => match answer {
                _ if !term.awaits_load(request) => {}
                Ok(stored) => self.accept_document(now, term, stored)?,
                Err(error) => term.request_failed(now, error, ttl)?,
            },
            (PlannerEvent::SnapshotAnswered { request, answer }, Some(term)) => {
                term.members_read(now, request, answer);
            }
            (PlannerEvent::SwapAnswered { request, answer }, Some(term)) => {
                self.swap_answered(now, term, request, &answer)?;
            }
            (PlannerEvent::EvictAnswered { life, answer }, Some(term)) => {
                term.evict_answered(&life, &answer);
            }
        }
        Ok(())
    }

    fn beat(&mut self, now: Moment, term: Option<&mut PlannerTerm>, identity: MemoryId) {
        let outage = self
            .last_beat
            .is_some_and(|last| now.since(last) >= self.config.ttl);
        let data_lost = self
            .identity
            .as_ref()
            .is_some_and(|known| *known != identity);
        if outage || data_lost {
            // The other members could not reach the store either, and need time to return (G4).
            self.recovery_ends_at = now + LeaseTiming::with_drift(self.config.ttl);
            if let Some(term) = term {
                term.replan();
                if data_lost {
                    // The store may have lost our last swap, before any member had read it (S12).
                    term.reload_all(now);
                }
            }
        }
        self.last_beat = Some(now);
        self.identity = Some(identity);
    }

    /// The end of the recovery period, in which no member is counted as ended. While an outage
    /// lasts, the end keeps moving.
    fn recovery_until(&self, now: Moment) -> Option<Moment> {
        let cut_off = self
            .last_beat
            .is_none_or(|last| now.since(last) >= self.config.ttl);
        if cut_off {
            return Some(now + LeaseTiming::with_drift(self.config.ttl));
        }
        (now < self.recovery_ends_at).then_some(self.recovery_ends_at)
    }

    /// Accepts the stored document as the current one.
    fn accept_document(
        &mut self,
        now: Moment,
        term: &mut PlannerTerm,
        stored: Option<StoredDocument>,
    ) -> Result<(), ResignCause> {
        term.document_read(now, stored.as_ref().map(|stored| stored.epoch));
        if let Some(StoredDocument { epoch, document }) = stored {
            self.floor = self.floor.max(Some(epoch));
            let document = Document::decode(epoch, &document).map_err(ResignCause::Document)?;
            let agreement = document.agrees(self.config.layout, self.config.routing);
            agreement.map_err(ResignCause::Mismatch)?;
            self.last_document = Some(document);
        }
        Ok(())
    }

    fn swap_answered(
        &mut self,
        now: Moment,
        term: &mut PlannerTerm,
        request: u64,
        answer: &Result<Swapped, ErrorKind>,
    ) -> Result<(), ResignCause> {
        let Some(proposed) = term.take_swap(request) else {
            return Ok(());
        };
        match answer {
            Ok(Swapped::Stored(epoch)) => {
                term.swap_stored(now, *epoch);
                if proposed.ends_lives {
                    // The tombstones of the ended members say how often they have expired (S7).
                    term.discard_members(now);
                }
                self.floor = self.floor.max(Some(*epoch));
                self.last_document = Some(proposed.document.stamped(*epoch));
            }
            Ok(Swapped::Conflict { found }) => {
                self.floor = self.floor.max(*found);
                term.reload_document(now, self.config.ttl);
            }
            Ok(Swapped::Fenced { by }) => return Err(ResignCause::Superseded { by: *by }),
            // A member came back in time, or its record is missing: read the members again.
            Ok(Swapped::NotEnded(_)) => term.reload_members(now, self.config.ttl),
            // The swap may have been stored or not: read the document.
            Err(ErrorKind::Indeterminate) => term.reload_document(now, self.config.ttl),
            Err(error) => term.request_failed(now, *error, self.config.ttl)?,
        }
        Ok(())
    }

    fn resignation(&self, cause: ResignCause) -> PlannerAction {
        let cool_down = match &cause {
            ResignCause::Superseded { .. } => self.config.ttl / 3,
            ResignCause::Stuck
            | ResignCause::Mismatch(_)
            | ResignCause::Document(_)
            | ResignCause::Rejected => self.config.ttl * 3,
        };
        PlannerAction::Resign { cool_down, cause }
    }

    /// When the planner must give up because no round was completed for too long (S9).
    fn stuck_at(&self, term: &PlannerTerm) -> Moment {
        let beat = self.last_beat.unwrap_or(Moment::ZERO);
        term.last_round(beat) + self.config.ttl * 3
    }

    /// Requests what is not known yet, and plans if everything is known.
    fn advance(
        &mut self,
        now: Moment,
        term: &mut PlannerTerm,
        out: &mut Vec<PlannerAction>,
    ) -> Result<(), ResignCause> {
        if now >= self.stuck_at(term) {
            return Err(ResignCause::Stuck);
        }
        term.ask(now, &mut self.requests, out);
        let plan = self.plan(now, term, out);
        term.ask(now, &mut self.requests, out);
        plan.map_err(ResignCause::Document)
    }
}

#[cfg(test)]
#[path = "planner_tests.rs"]
mod tests;
