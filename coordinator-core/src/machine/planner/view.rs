//! Joins the document with the members: who owns shards, who can receive some, and who has ended.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use super::next_deadline::NextDeadline;
use super::{MIN_REFRESH_INTERVAL, PlannerConfig};
use crate::document::{DOCUMENT_FORMAT, Document, MemberIndex, MemberLife, Slot};
use crate::member::{EndReason, KeyspaceReport, Member, MemberState, Snapshot};
use crate::names::MemberId;
use crate::numbers::{Epoch, ShardId};
use crate::time::Moment;
use crate::trust::LeaseTiming;

/// The longest time for which a flapping member receives no new shards (S7).
const MAX_FLAP_PENALTY: Duration = Duration::from_mins(5);
/// The least time between two reads of the members while acks are awaited.
const MIN_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The members, as read from the store.
#[derive(Debug, Clone)]
pub(super) struct SnapshotReply {
    pub(super) snapshot: Arc<Snapshot>,
    /// When the request was sent.
    pub(super) asked: Moment,
    /// When the answer arrived. Spans in it are counted from here, which is no earlier than the
    /// store's own count.
    pub(super) arrived: Moment,
}

/// The status of a member that the document names.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum OwnerStatus {
    /// It is alive.
    Live,
    /// It is alive, but evicted: its heartbeats are refused.
    Evicted,
    /// It has left, died or expired: a swap may count it as ended.
    Ended,
    /// It is due, but in the recovery period nobody is counted as ended (G4).
    Recovering,
    /// The store has no record of it. That does not prove that it has ended (G7).
    Missing,
    /// The members were read before the document, so it may have joined since.
    Unknown,
}

/// Whether a participant can receive shards.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Availability {
    /// It is alive, and can receive shards.
    Live,
    /// It is due, but in the recovery period it keeps its shards (G4).
    Recovering,
    /// It is away, and its shards are kept for its return (S5).
    Away,
}

/// A member that takes part in the plan.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Participant {
    pub(super) life: MemberLife,
    pub(super) weight: u32,
    pub(super) zone: Option<String>,
    pub(super) receives: bool,
    pub(super) availability: Availability,
}

/// The input of a planning round.
#[derive(Debug, Clone, Copy)]
pub(super) struct PlanningInput<'a> {
    pub(super) now: Moment,
    pub(super) config: &'a PlannerConfig,
    /// The stored document.
    pub(super) document: Option<&'a Document>,
    /// When the document was last known to be current.
    pub(super) known_at: Moment,
    pub(super) reply: &'a SnapshotReply,
    /// The end of the recovery period, if that is not over.
    pub(super) recovery_until: Option<Moment>,
    /// The highest epoch that was ever seen.
    pub(super) floor: Option<Epoch>,
}

/// The document joined with the members.
#[derive(Debug)]
pub(super) struct PlanningView<'a> {
    pub(super) input: PlanningInput<'a>,
    /// The status of each member in the document's table.
    statuses: Vec<OwnerStatus>,
    reports: Vec<Option<&'a KeyspaceReport>>,
    /// Sorted by id, without duplicates.
    pub(super) participants: Vec<Participant>,
    /// The newest format that all readers of the document support (S10).
    pub(super) format: u16,
    /// When the members must be read again, at the latest.
    pub(super) refresh_at: Moment,
}

impl<'a> PlanningView<'a> {
    pub(super) fn new(input: PlanningInput<'a>, next_deadline: &mut NextDeadline) -> Self {
        let mut records: Vec<&Member> = input.reply.snapshot.members.iter().collect();
        records.sort_by_key(|member| (&member.id, member.incarnation));
        let find = |(id, incarnation): &MemberLife| {
            let at =
                records.binary_search_by_key(&(id, *incarnation), |it| (&it.id, it.incarnation));
            Some(records[at.ok()?])
        };
        let found: Vec<Option<&Member>> = input.members().iter().map(find).collect();
        let keyspace = &input.config.keyspace;
        let report = |record: Option<&'a Member>| record?.report.get(keyspace);
        let live = input.reply.snapshot.live().map(|member| &member.profile);
        let readers = live.filter(|profile| profile.keyspaces.contains(keyspace));
        let mut view = Self {
            input,
            statuses: found.iter().map(|record| input.status(*record)).collect(),
            reports: found.iter().copied().map(report).collect(),
            participants: Vec::new(),
            format: readers.fold(DOCUMENT_FORMAT, |format, reader| format.min(reader.format)),
            refresh_at: input.reply.arrived + input.config.ttl,
        };
        view.add_participants(&records, &found, next_deadline);
        view.set_refresh_at(&records, &found);
        view
    }

    pub(super) fn status(&self, member: MemberIndex) -> OwnerStatus {
        let status = self.statuses.get(usize::from(member));
        status.copied().unwrap_or(OwnerStatus::Unknown)
    }

    /// The store's record of an incarnation.
    pub(super) fn record(&self, life: &MemberLife) -> Option<&'a Member> {
        self.input.reply.snapshot.get(&life.0, life.1)
    }

    /// Whether a live owner has given back a revoked shard: it has seen the revocation, and the
    /// shard is not among those that it still drains.
    pub(super) fn acked(&self, shard: ShardId, member: MemberIndex, since: Epoch) -> bool {
        let report = self.reports.get(usize::from(member)).copied().flatten();
        self.status(member) == OwnerStatus::Live
            && report.is_some_and(|it| it.seen >= since && !it.draining.contains(&shard))
    }

    /// The live owners that have not acked a revocation, each with the epoch of the revocation.
    pub(super) fn waiting(&self) -> BTreeSet<(MemberLife, Epoch)> {
        let mut waiting = BTreeSet::new();
        for (shard, slot) in self.numbered() {
            if let Slot::Revoking { member, since, .. } = slot
                && self.status(*member) == OwnerStatus::Live
                && !self.acked(shard, *member, *since)
            {
                waiting.insert((*member, *since));
            }
        }
        let members = self.input.members();
        let life = |(member, since)| Some((members.get(usize::from(member))?.clone(), since));
        waiting.into_iter().filter_map(life).collect()
    }

    /// The members with this status that own a shard, in the order of the document's table.
    pub(super) fn owners(&self, status: OwnerStatus) -> Vec<&'a MemberLife> {
        let members = self.input.members();
        let owners = self
            .named_by(Slot::owner)
            .filter(|at| self.statuses[*at] == status);
        owners.map(|at| &members[at]).collect()
    }

    /// The places in the document's table, in rising order, of the members that `name` finds in
    /// any slot.
    fn named_by(&self, name: impl Fn(&Slot) -> Option<MemberIndex>) -> impl Iterator<Item = usize> {
        let mut named = vec![false; self.statuses.len()];
        for member in self.numbered().filter_map(|(_, slot)| name(slot)) {
            if let Some(named) = named.get_mut(usize::from(member)) {
                *named = true;
            }
        }
        (0..named.len()).filter(move |at| named[*at])
    }

    fn numbered(&self) -> impl Iterator<Item = (ShardId, &Slot)> {
        self.input.document.into_iter().flat_map(Document::numbered)
    }

    /// Adds all members that take part, sorted by id.
    fn add_participants(
        &mut self,
        records: &[&'a Member],
        found: &[Option<&'a Member>],
        next_deadline: &mut NextDeadline,
    ) {
        let holders = self.holders(found);
        for lives in records.chunk_by(|one, other| one.id == other.id) {
            // At most one incarnation of a name is live or due, and it is the last one.
            let Some(last) = lives.last() else { continue };
            let serves = last.profile.keyspaces.contains(&self.input.config.keyspace);
            let participant = match last.state {
                MemberState::Live { evicted: true, .. } => None,
                MemberState::Live { evicted: false, .. } if serves => {
                    Some((*last, Availability::Live))
                }
                MemberState::Due if self.input.recovery_until.is_some() => {
                    serves.then_some((*last, Availability::Recovering))
                }
                // A member that is back but does not serve the keyspace yet counts as away.
                MemberState::Live { .. } | MemberState::Due | MemberState::Ended { .. } => {
                    let holder = holders.get(&last.id);
                    let awaited =
                        holder.filter(|member| self.input.is_awaited(member, next_deadline));
                    awaited.map(|member| (*member, Availability::Away))
                }
            };
            let Some((member, availability)) = participant else {
                continue;
            };
            let penalty_until = lives
                .iter()
                .filter_map(|member| self.input.flap_penalty(member))
                .max();
            let penalty_until = penalty_until.filter(|_| availability == Availability::Live);
            next_deadline.at_any(penalty_until);
            self.participants.push(Participant {
                life: (member.id.clone(), member.incarnation),
                weight: member.profile.weight,
                zone: member.profile.zone.clone(),
                receives: availability == Availability::Live && penalty_until.is_none(),
                availability,
            });
        }
        // If only flapping members are left, they receive shards all the same (S7).
        let receives = |participant: &Participant| participant.receives && participant.weight > 0;
        if !self.participants.iter().any(receives) {
            for participant in &mut self.participants {
                participant.receives = participant.availability == Availability::Live;
            }
        }
    }

    /// The last incarnation of each name that owns a shard, or has one reserved.
    fn holders(&self, found: &[Option<&'a Member>]) -> BTreeMap<&'a MemberId, &'a Member> {
        let holding = self.named_by(|slot| match *slot {
            Slot::Free { reserved } => reserved,
            Slot::Owned { member, .. } => Some(member),
            // The member would have lost this shard anyway.
            Slot::Revoking { .. } => None,
        });
        let mut holders: BTreeMap<&MemberId, &Member> = BTreeMap::new();
        for member in holding.filter_map(|at| found[at]) {
            let last = holders.entry(&member.id).or_insert(member);
            if last.incarnation < member.incarnation {
                *last = member;
            }
        }
        holders
    }

    /// Sets when the members are read again: when the first TTL may have passed, because the store
    /// does not report that (G3). Sooner while an ack is awaited, in case the hint is lost.
    fn set_refresh_at(&mut self, records: &[&Member], found: &[Option<&Member>]) {
        let arrived = self.input.reply.arrived;
        let keyspace = &self.input.config.keyspace;
        let serve = |member: &&&Member| member.profile.keyspaces.contains(keyspace);
        let named = found.iter().flatten();
        for member in records.iter().filter(serve).chain(named) {
            if let MemberState::Live { expires_in, .. } = member.state {
                let expiry = arrived + LeaseTiming::with_drift(expires_in);
                self.refresh_at = self.refresh_at.min(expiry);
            }
        }
        if !self.waiting().is_empty() {
            let poll = (self.input.config.ttl / 10).max(MIN_POLL_INTERVAL);
            self.refresh_at = self.refresh_at.min(arrived + poll);
        }
        if self.statuses.contains(&OwnerStatus::Unknown) {
            self.refresh_at = arrived;
        }
        self.refresh_at = self.refresh_at.max(arrived + MIN_REFRESH_INTERVAL);
    }
}

impl<'a> PlanningInput<'a> {
    fn members(&self) -> &'a [MemberLife] {
        self.document.map_or(&[], |document| &document.members)
    }

    fn status(&self, record: Option<&Member>) -> OwnerStatus {
        match record.map(|member| member.state) {
            Some(MemberState::Live { evicted: false, .. }) => OwnerStatus::Live,
            Some(MemberState::Live { evicted: true, .. }) => OwnerStatus::Evicted,
            Some(MemberState::Due) if self.recovery_until.is_some() => OwnerStatus::Recovering,
            Some(MemberState::Due | MemberState::Ended { .. }) => OwnerStatus::Ended,
            None if self.reply.asked >= self.known_at => OwnerStatus::Missing,
            None => OwnerStatus::Unknown,
        }
    }

    /// Whether the shards of an absent member are kept for its return. The store measures the
    /// absence, so that a new planner does not start the grace period anew (S5).
    fn is_awaited(&self, member: &Member, next_deadline: &mut NextDeadline) -> bool {
        let gone = match member.state {
            MemberState::Due => Duration::ZERO,
            MemberState::Ended {
                ago,
                reason: EndReason::Left | EndReason::Expired | EndReason::Died,
                ..
            } => ago,
            // An evicted member was stuck, and is not waited for.
            MemberState::Live { .. }
            | MemberState::Ended {
                reason: EndReason::Evicted,
                ..
            } => return false,
        };
        let until = self.reply.arrived
            + LeaseTiming::with_drift(self.config.grace_period.saturating_sub(gone));
        let awaited = member.fixed && gone < self.config.grace_period && self.now < until;
        if awaited {
            next_deadline.at(until);
        }
        awaited
    }

    /// Until when a member that has expired repeatedly receives no new shards (S7).
    fn flap_penalty(&self, member: &Member) -> Option<Moment> {
        let MemberState::Ended {
            ago,
            reason: EndReason::Expired,
            flaps,
        } = member.state
        else {
            return None;
        };
        let factor = 2_u32.checked_pow(flaps).unwrap_or(u32::MAX);
        let penalty = member.ttl.saturating_mul(factor).min(MAX_FLAP_PENALTY);
        let until = self.reply.arrived + penalty.saturating_sub(ago);
        (flaps > 0 && self.now < until).then_some(until)
    }
}
