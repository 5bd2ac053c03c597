//! The state of one term of a planner: its pending requests, the facts it knows, and its timers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::next_deadline::NextDeadline;
use super::proposal::{PlannedMembers, Proposal};
use super::view::{OwnerStatus, PlanningInput, PlanningView, SnapshotReply};
use super::{
    EvictCause, MIN_REFRESH_INTERVAL, PlannedSwap, Planner, PlannerAction, ResignCause, dense,
    fixed,
};
use crate::document::{BadDocument, Document, Layout, MemberLife};
use crate::errors::ErrorKind;
use crate::member::{Eviction, Snapshot};
use crate::numbers::{Epoch, FencingToken};
use crate::time::Moment;
use crate::trust::LeaseTiming;

/// How long acks are gathered before they become a swap (S6).
const GATHER: Duration = Duration::from_millis(10);
/// The first wait after a failure; it doubles up to a third of the TTL.
const FIRST_BACKOFF: Duration = Duration::from_millis(20);

/// The pending request for the document.
#[derive(Debug, Clone)]
enum PendingRequest {
    Lead,
    Load,
    Swap(Box<PendingSwap>),
}

/// The effect of a pending swap, if it is stored.
#[derive(Debug, Clone)]
pub(super) struct PendingSwap {
    pub(super) document: Document,
    /// Whether the swap makes tombstones.
    pub(super) ends_lives: bool,
}

/// The document in the store, as far as it is known.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum KnownDocument {
    /// It must be read.
    Unread,
    /// The store had this epoch at that time (the planner's last document), or no document.
    Stored { epoch: Option<Epoch>, at: Moment },
}

/// The state of one term.
#[derive(Debug, Clone)]
pub(super) struct PlannerTerm {
    token: FencingToken,
    since: Moment,
    pub(super) led: bool,
    asked: Option<(u64, PendingRequest)>,
    known: KnownDocument,
    /// Before this time the document is neither read nor swapped.
    retry_at: Option<Moment>,
    failures: u32,
    /// The pending read of the members, and when it was sent.
    viewing: Option<(u64, Moment)>,
    reply: Option<SnapshotReply>,
    refresh_at: Option<Moment>,
    read_failures: u32,
    read_at: Moment,
    round_at: Moment,
    /// Whether something has changed since the last plan.
    dirty: bool,
    next_deadline: Option<Moment>,
    planned: PlannedMembers,
    gather_until: Option<Moment>,
    /// Revocations without an ack, and since when this planner has waited for each.
    revoked: BTreeMap<(MemberLife, Epoch), Moment>,
    /// Evicted members, and when the request may be repeated.
    evicting: BTreeMap<MemberLife, Moment>,
}

impl PlannerTerm {
    pub(super) fn new(token: FencingToken, now: Moment) -> Self {
        Self {
            token,
            since: now,
            led: false,
            asked: None,
            known: KnownDocument::Unread,
            retry_at: None,
            failures: 0,
            viewing: None,
            reply: None,
            refresh_at: Some(now),
            read_failures: 0,
            read_at: now,
            round_at: now,
            dirty: false,
            next_deadline: None,
            planned: PlannedMembers::default(),
            gather_until: None,
            revoked: BTreeMap::new(),
            evicting: BTreeMap::new(),
        }
    }

    pub(super) fn awaits_lead(&self, request: u64) -> bool {
        matches!(&self.asked, Some((awaited, PendingRequest::Lead)) if *awaited == request)
    }

    pub(super) fn awaits_load(&self, request: u64) -> bool {
        matches!(&self.asked, Some((awaited, PendingRequest::Load)) if *awaited == request)
    }

    /// Returns the pending swap if this is the answer to it.
    pub(super) fn take_swap(&mut self, request: u64) -> Option<PendingSwap> {
        match self.asked.take() {
            Some((awaited, PendingRequest::Swap(proposed))) if awaited == request => {
                Some(*proposed)
            }
            other => {
                self.asked = other;
                None
            }
        }
    }

    /// The document was read.
    pub(super) fn document_read(&mut self, now: Moment, epoch: Option<Epoch>) {
        self.asked = None;
        self.known = KnownDocument::Stored { epoch, at: now };
        self.retry_at = None;
        self.dirty = true;
    }

    /// Our swap was stored.
    pub(super) fn swap_stored(&mut self, now: Moment, epoch: Epoch) {
        self.document_read(now, Some(epoch));
        self.failures = 0;
        self.round_at = now;
        self.gather_until = None;
    }

    /// The store holds another document than expected: read it, and the members, because the other
    /// planner's swap may have made tombstones.
    pub(super) fn reload_document(&mut self, now: Moment, ttl: Duration) {
        self.known = KnownDocument::Unread;
        self.reload_members(now, ttl);
    }

    /// The store may have lost data. Pending answers may date from before.
    pub(super) fn reload_all(&mut self, now: Moment) {
        self.asked = None;
        self.known = KnownDocument::Unread;
        self.discard_members(now);
    }

    /// The members have changed against our expectation: read them again.
    pub(super) fn reload_members(&mut self, now: Moment, ttl: Duration) {
        self.back_off(now, ttl);
        self.discard_members(now);
    }

    /// Discards the members, so that they are read before the next swap. The answer to a pending
    /// read may be older than the change.
    pub(super) fn discard_members(&mut self, now: Moment) {
        self.refresh_at = Some(now);
        self.viewing = None;
        self.reply = None;
    }

    /// Retries at once after the first failure, then more and more slowly.
    fn back_off(&mut self, now: Moment, ttl: Duration) {
        self.asked = None;
        self.retry_at = Some(now + backoff(self.failures, ttl));
        self.failures = self.failures.saturating_add(1);
        self.dirty = true;
    }

    /// Handles a failed request for the document.
    pub(super) fn request_failed(
        &mut self,
        now: Moment,
        error: ErrorKind,
        ttl: Duration,
    ) -> Result<(), ResignCause> {
        match error {
            ErrorKind::Unavailable | ErrorKind::Indeterminate => self.back_off(now, ttl),
            // The store works, and says when to ask again. So this is no failure to back off from.
            ErrorKind::Quarantined { ends_within } => {
                self.asked = None;
                self.retry_at = Some(now + ends_within.min(ttl).max(FIRST_BACKOFF));
                self.round_at = now;
                self.dirty = true;
            }
            ErrorKind::Rejected => return Err(ResignCause::Rejected),
        }
        Ok(())
    }

    /// The members may have changed.
    pub(super) fn members_changed(&mut self) {
        self.refresh_by(self.read_at + MIN_REFRESH_INTERVAL);
    }

    /// Reads the members again by this time at the latest.
    fn refresh_by(&mut self, latest: Moment) {
        self.refresh_at = Some(self.refresh_at.map_or(latest, |at| at.min(latest)));
    }

    /// Something other than the members and the document has changed.
    pub(super) fn replan(&mut self) {
        self.members_changed();
        self.dirty = true;
    }

    pub(super) fn members_read(
        &mut self,
        now: Moment,
        request: u64,
        answer: Result<Arc<Snapshot>, ErrorKind>,
    ) {
        let Some((_, asked)) = self.viewing.take_if(|(awaited, _)| *awaited == request) else {
            return;
        };
        let Ok(snapshot) = answer else {
            // The cap is a constant. Even at the shortest TTL it is well below the limit of S9.
            let wait = backoff(self.read_failures + 1, Duration::from_millis(600));
            self.refresh_at = Some(now + wait);
            self.read_failures = self.read_failures.saturating_add(1);
            return;
        };
        self.read_failures = 0;
        self.read_at = now;
        // A hint arrived while the read was pending, so the answer may be older than the change.
        self.refresh_at = self.refresh_at.map(|_| now + MIN_REFRESH_INTERVAL);
        self.reply = Some(SnapshotReply {
            snapshot,
            asked,
            arrived: now,
        });
        self.dirty = true;
    }

    pub(super) fn evict_answered(
        &mut self,
        life: &MemberLife,
        answer: &Result<Eviction, ErrorKind>,
    ) {
        if answer.is_err() {
            // Tries again with the next plan.
            self.evicting.remove(life);
        }
        // The record of the member may have changed.
        self.members_changed();
    }

    pub(super) fn deadline(&self) -> Moment {
        let mut next_deadline = NextDeadline(None);
        if self.asked.is_none() {
            let ready = self.retry_at.unwrap_or(self.since);
            next_deadline.at_any(match self.known {
                KnownDocument::Unread => Some(ready),
                KnownDocument::Stored { .. } if self.reply.is_none() => None,
                KnownDocument::Stored { .. } if self.dirty => Some(ready),
                KnownDocument::Stored { .. } => self.next_deadline.map(|at| at.max(ready)),
            });
        }
        if self.viewing.is_none() {
            next_deadline.at_any(self.refresh_at);
        }
        // All requests are pending: only the limit of S9 remains, which the caller adds.
        next_deadline.0.unwrap_or(self.since + Duration::MAX)
    }

    /// The end of the last completed round. A round takes a heartbeat, a read of the members and,
    /// if something must change, a swap (S9).
    pub(super) fn last_round(&self, beat: Moment) -> Moment {
        beat.max(self.since).min(self.read_at).min(self.round_at)
    }

    /// Requests the document and the members, if they are not known.
    pub(super) fn ask(&mut self, now: Moment, requests: &mut u64, out: &mut Vec<PlannerAction>) {
        let mut next = || {
            *requests += 1;
            *requests
        };
        let ready = self.retry_at.is_none_or(|at| now >= at);
        if self.asked.is_none() && self.known == KnownDocument::Unread && ready {
            let request = next();
            self.asked = Some(if self.led {
                out.push(PlannerAction::Load { request });
                (request, PendingRequest::Load)
            } else {
                let token = self.token;
                out.push(PlannerAction::Lead { request, token });
                (request, PendingRequest::Lead)
            });
        }
        if self.viewing.is_none() && self.refresh_at.is_some_and(|at| now >= at) {
            let request = next();
            self.refresh_at = None;
            self.viewing = Some((request, now));
            out.push(PlannerAction::ReadSnapshot { request });
        }
    }

    fn may_plan(&self, now: Moment) -> bool {
        let due = self.dirty || self.next_deadline.is_some_and(|at| now >= at);
        due && self.asked.is_none() && self.retry_at.is_none_or(|at| now >= at)
    }

    /// Evicts the members that do not give back their shards.
    fn evict(
        &mut self,
        view: &PlanningView<'_>,
        next_deadline: &mut NextDeadline,
        out: &mut Vec<PlannerAction>,
    ) {
        let (now, config) = (view.input.now, view.input.config);
        let patience = config.drain_timeout + config.ttl;
        let waiting = view.waiting();
        self.revoked.retain(|key, _| waiting.contains(key));
        let mut causes: BTreeMap<MemberLife, EvictCause> = BTreeMap::new();
        for key in waiting {
            let since = *self.revoked.entry(key.clone()).or_insert(now);
            let limit = since + LeaseTiming::with_drift(patience);
            match view.input.recovery_until {
                _ if now < limit => next_deadline.at(limit),
                Some(until) => next_deadline.at(until),
                None => {
                    causes.insert(key.0, EvictCause::Overran);
                }
            }
        }
        for life in view.owners(OwnerStatus::Missing) {
            causes.insert(life.clone(), EvictCause::Missing);
        }
        self.evicting.retain(|life, _| causes.contains_key(life));
        for (life, cause) in causes {
            let again = self.evicting.entry(life.clone()).or_insert(now);
            if now >= *again {
                *again = now + config.ttl;
                out.push(PlannerAction::Evict { life, cause });
            }
            next_deadline.at(*again);
        }
    }
}

impl Planner {
    /// If a plan is due and all facts are known, makes it, and requests the swap.
    pub(super) fn plan(
        &mut self,
        now: Moment,
        term: &mut PlannerTerm,
        out: &mut Vec<PlannerAction>,
    ) -> Result<(), BadDocument> {
        if !term.may_plan(now) {
            return Ok(());
        }
        let (KnownDocument::Stored { epoch, at }, Some(reply)) = (term.known, term.reply.clone())
        else {
            return Ok(());
        };
        let stored = self.last_document.as_ref().filter(|_| epoch.is_some());
        let mut next_deadline = NextDeadline(None);
        let recovery_until = self.recovery_until(now);
        let input = PlanningInput {
            now,
            config: &self.config,
            document: stored,
            known_at: at,
            reply: &reply,
            recovery_until,
            floor: self.floor,
        };
        let view = PlanningView::new(input, &mut next_deadline);
        next_deadline.at_any(recovery_until);
        term.evict(&view, &mut next_deadline, out);
        let proposal = match self.config.layout {
            Layout::Fixed { shards } => fixed::propose(
                &view,
                &term.planned.update(&view, &mut next_deadline),
                &*self.strategy,
                shards,
                self.last_document.as_ref(),
            ),
            Layout::Dense => dense::propose(&view, &mut term.planned, &mut next_deadline),
        };
        term.refresh_by(view.refresh_at);
        term.dirty = false;
        let Some(proposal) = proposal.filter(|proposal| !proposal.summary.is_empty()) else {
            term.gather_until = None;
            term.round_at = now;
            term.next_deadline = next_deadline.0;
            return Ok(());
        };
        if proposal.gathering && now < *term.gather_until.get_or_insert(now + GATHER) {
            next_deadline.at_any(term.gather_until);
            term.round_at = now;
            term.next_deadline = next_deadline.0;
            return Ok(());
        }
        term.next_deadline = None;
        let format = view.format;
        let swap = self.swap(term, proposal, epoch, format)?;
        out.push(PlannerAction::Swap(swap));
        Ok(())
    }

    fn swap(
        &mut self,
        term: &mut PlannerTerm,
        mut proposal: Proposal,
        expected: Option<Epoch>,
        format: u16,
    ) -> Result<PlannedSwap, BadDocument> {
        proposal.document.epoch = Epoch::default();
        proposal.document.planner = term.token;
        let document = proposal.document.encode_in(format)?;
        // In a dense cut a member may write with its incarnation as the token, if that is higher
        // than the cut's token. The next epoch must exceed it.
        let former = self.last_document.iter().flat_map(|former| &former.members);
        let lives = proposal.document.members.iter().chain(former);
        let highest = lives.map(|(_, life)| Epoch::new(life.get())).max();
        let floor = self.floor.max(highest);
        self.requests += 1;
        let request = self.requests;
        let proposed = PendingSwap {
            document: proposal.document,
            ends_lives: !proposal.ended.is_empty(),
        };
        term.asked = Some((request, PendingRequest::Swap(Box::new(proposed))));
        Ok(PlannedSwap {
            request,
            token: term.token,
            expected,
            floor,
            ended: proposal.ended,
            document,
            summary: proposal.summary,
        })
    }
}

/// Zero after the first failure, then doubling up to a third of the TTL.
fn backoff(failures: u32, ttl: Duration) -> Duration {
    match failures.checked_sub(1) {
        None => Duration::ZERO,
        Some(doublings) => (FIRST_BACKOFF * (1 << doublings.min(10))).min(ttl / 3),
    }
}
