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
        /// The memory identity of the store (G4).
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
    remembered: Option<Document>,
    memory: Option<MemoryId>,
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
            remembered: None,
            memory: None,
            last_beat: None,
            recovery_ends_at: Moment::ZERO,
            term: None,
        }
    }

    /// Handles one event, and returns the actions to perform, in order.
    #[must_use]
    pub fn step(&mut self, now: Moment, event: PlannerEvent) -> Vec<PlannerAction> {
        let mut out = Vec::new();
        match event {
            PlannerEvent::Leading { token } => {
                self.term = Some(Box::new(PlannerTerm::new(token, now)));
            }
            PlannerEvent::Lost => self.term = None,
            PlannerEvent::Beat { memory } => self.beat(now, memory),
            PlannerEvent::Changed => {
                if let Some(term) = &mut self.term {
                    term.members_changed();
                }
            }
            PlannerEvent::LeadAnswered { request, answer } => {
                let awaited = |term: &PlannerTerm| term.awaits_lead(request);
                if self.term.as_deref().is_some_and(awaited) {
                    self.lead_answered(now, answer, &mut out);
                }
            }
            PlannerEvent::LoadAnswered { request, answer } => {
                let awaited = |term: &PlannerTerm| term.awaits_load(request);
                if self.term.as_deref().is_some_and(awaited) {
                    self.load_answered(now, answer, &mut out);
                }
            }
            PlannerEvent::SnapshotAnswered { request, answer } => {
                if let Some(term) = &mut self.term {
                    term.members_read(now, request, answer);
                }
            }
            PlannerEvent::SwapAnswered { request, answer } => {
                self.swap_answered(now, request, &answer, &mut out);
            }
            PlannerEvent::EvictAnswered { life, answer } => {
                if let Some(term) = &mut self.term {
                    term.evict_answered(&life, &answer);
                }
            }
            PlannerEvent::Tick => {}
        }
        self.advance(now, &mut out);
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
        self.remembered.as_ref()
    }

    fn beat(&mut self, now: Moment, memory: MemoryId) {
        let outage = self
            .last_beat
            .is_some_and(|last| now.since(last) >= self.config.ttl);
        let flushed = self.memory.as_ref().is_some_and(|known| *known != memory);
        if outage || flushed {
            // The other members could not reach the store either, and need time to return (G4).
            self.recovery_ends_at = now + LeaseTiming::with_drift(self.config.ttl);
            if let Some(term) = &mut self.term {
                term.replan();
                if flushed {
                    // The store may have lost our last swap, before any member had read it (S12).
                    term.reload_all(now);
                }
            }
        }
        self.last_beat = Some(now);
        self.memory = Some(memory);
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

    fn lead_answered(
        &mut self,
        now: Moment,
        answer: Result<PlannerFence, ErrorKind>,
        out: &mut Vec<PlannerAction>,
    ) {
        match answer {
            Ok(PlannerFence::Led(stored)) => {
                if let Some(term) = &mut self.term {
                    term.led = true;
                }
                self.accept_document(now, stored, out);
            }
            Ok(PlannerFence::Fenced { by }) => self.resign(ResignCause::Superseded { by }, out),
            Err(error) => self.request_failed(now, error, out),
        }
    }

    fn load_answered(
        &mut self,
        now: Moment,
        answer: Result<Option<StoredDocument>, ErrorKind>,
        out: &mut Vec<PlannerAction>,
    ) {
        match answer {
            Ok(stored) => self.accept_document(now, stored, out),
            Err(error) => self.request_failed(now, error, out),
        }
    }

    /// Accepts the stored document as the current one.
    fn accept_document(
        &mut self,
        now: Moment,
        stored: Option<StoredDocument>,
        out: &mut Vec<PlannerAction>,
    ) {
        let Some(stored) = stored else {
            if let Some(term) = &mut self.term {
                term.document_read(now, None);
            }
            return;
        };
        self.floor = self.floor.max(Some(stored.epoch));
        let document = match Document::decode(stored.epoch, &stored.document) {
            Ok(document) => document,
            Err(bad) => return self.resign(ResignCause::Document(bad), out),
        };
        if let Err(mismatch) = document.agrees(self.config.layout, self.config.routing) {
            return self.resign(ResignCause::Mismatch(mismatch), out);
        }
        if let Some(term) = &mut self.term {
            term.document_read(now, Some(document.epoch));
        }
        self.remembered = Some(document);
    }

    fn swap_answered(
        &mut self,
        now: Moment,
        request: u64,
        answer: &Result<Swapped, ErrorKind>,
        out: &mut Vec<PlannerAction>,
    ) {
        let Some(term) = &mut self.term else { return };
        let Some(proposed) = term.take_swap(request) else {
            return;
        };
        match answer {
            Ok(Swapped::Stored(epoch)) => {
                term.swap_stored(now, *epoch);
                if proposed.ends_lives {
                    // The tombstones of the ended members say how often they have expired (S7).
                    term.discard_members(now);
                }
                self.floor = self.floor.max(Some(*epoch));
                self.remembered = Some(proposed.document.stamped(*epoch));
            }
            Ok(Swapped::Conflict { found }) => {
                self.floor = self.floor.max(*found);
                term.reload_document(now, self.config.ttl);
            }
            Ok(Swapped::Fenced { by }) => {
                self.resign(ResignCause::Superseded { by: *by }, out);
            }
            // A member came back in time, or its record is missing: read the members again.
            Ok(Swapped::NotEnded(_)) => term.reload_members(now, self.config.ttl),
            // The swap may have been stored or not: read the document.
            Err(ErrorKind::Indeterminate) => term.reload_document(now, self.config.ttl),
            Err(error) => self.request_failed(now, *error, out),
        }
    }

    /// Handles a failed request for the document.
    fn request_failed(&mut self, now: Moment, error: ErrorKind, out: &mut Vec<PlannerAction>) {
        let Some(term) = &mut self.term else { return };
        match error {
            ErrorKind::Unavailable | ErrorKind::Indeterminate => {
                term.back_off(now, self.config.ttl);
            }
            // The store works, and says when to ask again. So this is no failure to back off from.
            ErrorKind::Quarantined { ends_within } => {
                term.wait_out(now, ends_within.min(self.config.ttl));
            }
            ErrorKind::Rejected => self.resign(ResignCause::Rejected, out),
        }
    }

    fn resign(&mut self, cause: ResignCause, out: &mut Vec<PlannerAction>) {
        self.term = None;
        let cool_down = match &cause {
            ResignCause::Superseded { .. } => self.config.ttl / 3,
            ResignCause::Stuck
            | ResignCause::Mismatch(_)
            | ResignCause::Document(_)
            | ResignCause::Rejected => self.config.ttl * 3,
        };
        out.push(PlannerAction::Resign { cool_down, cause });
    }

    /// When the planner must give up because no round was completed for too long (S9).
    fn stuck_at(&self, term: &PlannerTerm) -> Moment {
        let beat = self.last_beat.unwrap_or(Moment::ZERO);
        term.last_round(beat) + self.config.ttl * 3
    }

    /// Requests what is not known yet, and plans if everything is known.
    fn advance(&mut self, now: Moment, out: &mut Vec<PlannerAction>) {
        let stuck = |term: &PlannerTerm| now >= self.stuck_at(term);
        if self.term.as_deref().is_some_and(stuck) {
            return self.resign(ResignCause::Stuck, out);
        }
        let Some(mut term) = self.term.take() else {
            return;
        };
        term.ask(now, &mut self.requests, out);
        let plan = if term.may_plan(now) {
            self.plan(now, &mut term, out)
        } else {
            Ok(())
        };
        term.ask(now, &mut self.requests, out);
        self.term = Some(term);
        if let Err(bad) = plan {
            self.resign(ResignCause::Document(bad), out);
        }
    }
}

#[cfg(test)]
#[path = "planner_tests.rs"]
mod tests;
