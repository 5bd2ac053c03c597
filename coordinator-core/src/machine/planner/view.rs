//! Combines the document with a member snapshot to determine which members own shards, which can
//! receive them, and which are gone.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use super::directives::Directives;
use super::next_deadline::NextDeadline;
use super::{MIN_REFRESH_INTERVAL, PlannerConfig};
use crate::document::{
    DOCUMENT_FORMAT, Document, HOLDING_FORMATS, MemberIndex, MemberKey, MemberLife, Slot,
};
use crate::member::{EndReason, KeyspaceReport, Member, MemberState, Snapshot};
use crate::names::MemberId;
use crate::numbers::{Epoch, ShardId};
use crate::time::Moment;
use crate::trust::{LeaseTiming, MAX_RETRY_DELAY};
use crate::ttl::MAX_TTL;

/// The maximum time a flapping member is denied new shards (S7).
const MAX_FLAP_PENALTY: Duration = Duration::from_mins(5);
/// The minimum polling interval while acks are outstanding.
const MIN_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The members, as read from the store.
#[derive(Debug, Clone)]
pub(super) struct SnapshotReply {
    pub(super) snapshot: Arc<Snapshot>,
    /// When the request was sent.
    pub(super) sent_at: Moment,
    /// When the response arrived. The snapshot's durations are measured from this time, so the
    /// resulting deadlines are never early.
    pub(super) received_at: Moment,
}

/// The status of a member listed in the document.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum OwnerStatus {
    Live,
    /// The member is still live, but the store rejects its heartbeats.
    Evicted,
    /// The member has left, died or expired, so a swap may treat its membership as ended.
    Ended,
    /// The member is due, but is protected until the recovery period ends (G4).
    Recovering,
    /// The store has no record of the member. This doesn't prove that its membership has ended
    /// (G7).
    Missing,
    /// The member isn't in the snapshot, but the snapshot predates the document, so the member may
    /// have joined since then.
    Unknown,
}

/// Whether a participant can receive shards.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Availability {
    /// The member is live and can receive shards.
    Live,
    /// The member is due, but keeps its shards during the recovery period (G4).
    Recovering,
    /// The member is absent, and its shards are reserved until it returns (S5).
    Away,
}

/// A member included in the plan.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Participant {
    pub(super) member_key: MemberLife,
    pub(super) weight: u32,
    pub(super) zone: Option<String>,
    pub(super) receives: bool,
    /// Whether an operator wants this member to give up its shards.
    pub(super) cordoned: bool,
    pub(super) availability: Availability,
}

/// The input to a planning round.
#[derive(Debug, Clone, Copy)]
pub(super) struct PlanningInput<'a> {
    pub(super) now: Moment,
    pub(super) config: &'a PlannerConfig,
    pub(super) directives: &'a Directives,
    /// The stored document.
    pub(super) document: Option<&'a Document>,
    /// When the document was last known to be current.
    pub(super) known_at: Moment,
    pub(super) reply: &'a SnapshotReply,
    /// The end of the recovery period, if one is in progress.
    pub(super) recovery_until: Option<Moment>,
    /// The highest epoch seen so far.
    pub(super) floor: Option<Epoch>,
}

/// A combined view of the document and the member snapshot.
#[derive(Debug)]
pub(super) struct PlanningView<'a> {
    pub(super) input: PlanningInput<'a>,
    /// The status of each member in the document's table.
    statuses: Vec<OwnerStatus>,
    reports: Vec<Option<&'a KeyspaceReport>>,
    /// The members to plan for, sorted by id and without duplicates.
    pub(super) participants: Vec<Participant>,
    /// The newest format that all readers of the document support (S10).
    pub(super) format: u16,
    /// The deadline for taking a new snapshot.
    pub(super) refresh_at: Moment,
}

impl<'a> PlanningView<'a> {
    pub(super) fn new(input: PlanningInput<'a>, next_deadline: &mut NextDeadline) -> Self {
        let mut records: Vec<&Member> = input.reply.snapshot.members.iter().collect();
        records.sort_by_key(|member| (&member.id, member.incarnation));
        let find = |(id, incarnation): &MemberLife| {
            let index = records
                .binary_search_by_key(&(id, *incarnation), |member| {
                    (&member.id, member.incarnation)
                })
                .ok()?;
            Some(records[index])
        };
        let listed_records: Vec<Option<&Member>> = input.members().iter().map(find).collect();

        let status = |record: Option<&Member>| {
            let has_rejoined = record.is_some_and(|record| {
                let end = records.partition_point(|member| member.id <= record.id);
                records[end - 1].incarnation > record.incarnation
            });
            input.status(record, has_rejoined)
        };
        let keyspace = &input.config.keyspace;
        let report = |record: Option<&'a Member>| record?.report.get(keyspace);
        let readers = input
            .reply
            .snapshot
            .live()
            .map(|member| &member.profile)
            .filter(|profile| profile.keyspaces.contains(keyspace));

        let mut view = Self {
            input,
            statuses: listed_records.iter().copied().map(status).collect(),
            reports: listed_records.iter().copied().map(report).collect(),
            participants: Vec::new(),
            format: readers.fold(DOCUMENT_FORMAT, |format, reader| format.min(reader.format)),
            refresh_at: input.reply.received_at + input.config.ttl.min(MAX_TTL),
        };
        view.add_participants(&records, &listed_records, next_deadline);
        view.set_refresh_at(&records, &listed_records);
        view
    }

    pub(super) fn status(&self, member: MemberIndex) -> OwnerStatus {
        self.statuses.get(usize::from(member)).copied().unwrap_or(OwnerStatus::Unknown)
    }

    /// Returns the store's record for an incarnation.
    pub(super) fn record(&self, member_key: &MemberLife) -> Option<&'a Member> {
        self.input.reply.snapshot.get(member_key.id(), member_key.incarnation())
    }

    /// Returns whether a live owner has seen a shard's revocation and finished draining it.
    pub(super) fn acked(&self, shard: ShardId, member: MemberIndex, since: Epoch) -> bool {
        let report = self.reports.get(usize::from(member)).copied().flatten();
        self.status(member) == OwnerStatus::Live
            && report
                .is_some_and(|report| report.seen >= since && !report.draining.contains(&shard))
    }

    /// Returns the shards whose work has stalled, and their owners. An owner reports a stall by
    /// listing a shard as draining before it is revoked (N4).
    pub(super) fn stalled(&self) -> impl Iterator<Item = (ShardId, &'a MemberLife)> {
        self.reports
            .iter()
            .zip(self.input.members())
            .filter_map(|(report, member)| Some(((*report)?, member)))
            .flat_map(move |(report, reporter)| {
                report.draining.iter().filter_map(move |shard| {
                    let document = self.input.document?;
                    let Slot::Owned { member, token } =
                        *document.slots.get(usize::from(shard.get()))?
                    else {
                        return None;
                    };
                    let is_current = document.member(member) == Some(reporter)
                        && report.seen >= token
                        && self.status(member) == OwnerStatus::Live;
                    is_current.then_some((*shard, reporter))
                })
            })
    }

    /// Returns whether the member has seen a revocation, and decides for itself when to ack (W11).
    fn is_holding(&self, member: MemberIndex, since: Epoch) -> bool {
        let index = usize::from(member);
        let report = self.reports.get(index).copied().flatten();
        let record = self.input.members().get(index).and_then(|member_key| self.record(member_key));
        report.is_some_and(|report| report.seen >= since)
            && record.is_some_and(|record| HOLDING_FORMATS.contains(&record.profile.format))
    }

    /// Returns the revocations that live owners must ack in time, as (owner, revocation epoch).
    pub(super) fn unacked(&self) -> BTreeSet<(MemberLife, Epoch)> {
        let mut unacked = BTreeSet::new();
        for (shard, slot) in self.numbered() {
            if let Slot::Revoking { member, since, .. } = slot
                && self.status(*member) == OwnerStatus::Live
                && !self.acked(shard, *member, *since)
                && !self.is_holding(*member, *since)
            {
                unacked.insert((*member, *since));
            }
        }
        let members = self.input.members();
        unacked
            .into_iter()
            .filter_map(|(member, since)| Some((members.get(usize::from(member))?.clone(), since)))
            .collect()
    }

    /// Returns the shard owners that have `status`, in document order.
    pub(super) fn owners(&self, status: OwnerStatus) -> Vec<&'a MemberLife> {
        let members = self.input.members();
        self.referenced_members(Slot::owner)
            .filter(|index| self.statuses[*index] == status)
            .map(|index| &members[index])
            .collect()
    }

    /// Returns the distinct member indexes that `member_of` finds in the slots, in ascending order.
    fn referenced_members(
        &self,
        member_of: impl Fn(&Slot) -> Option<MemberIndex>,
    ) -> impl Iterator<Item = usize> {
        let mut is_referenced = vec![false; self.statuses.len()];
        for member in self.numbered().filter_map(|(_, slot)| member_of(slot)) {
            if let Some(is_referenced) = is_referenced.get_mut(usize::from(member)) {
                *is_referenced = true;
            }
        }
        (0..is_referenced.len()).filter(move |index| is_referenced[*index])
    }

    fn numbered(&self) -> impl Iterator<Item = (ShardId, &Slot)> {
        self.input.document.into_iter().flat_map(Document::numbered)
    }

    /// Collects the participants, sorted by id.
    fn add_participants(
        &mut self,
        records: &[&'a Member],
        listed_records: &[Option<&'a Member>],
        next_deadline: &mut NextDeadline,
    ) {
        let holders = self.holders(listed_records);
        for incarnations in records.chunk_by(|one, other| one.id == other.id) {
            // Only the latest incarnation of a member can be live or due.
            let Some(latest) = incarnations.last() else {
                continue;
            };
            let serves = latest.profile.keyspaces.contains(&self.input.config.keyspace);
            let participant = match latest.state {
                MemberState::Live { evicted: true, .. } => None,
                MemberState::Live { evicted: false, .. } if serves => {
                    Some((*latest, Availability::Live))
                }
                MemberState::Due if self.input.recovery_until.is_some() => {
                    serves.then_some((*latest, Availability::Recovering))
                }
                // A member that has rejoined but isn't serving the keyspace yet still counts as
                // away.
                MemberState::Live { .. } | MemberState::Due | MemberState::Ended { .. } => holders
                    .get(&latest.id)
                    .filter(|member| self.input.is_in_grace_period(member, next_deadline))
                    .map(|member| (*member, Availability::Away)),
            };
            let Some((member, availability)) = participant else {
                continue;
            };
            let penalty_until = if availability == Availability::Live {
                incarnations.iter().filter_map(|member| self.input.flap_penalty(member)).max()
            } else {
                None
            };
            next_deadline.at_any(penalty_until);
            self.participants.push(Participant {
                member_key: (member.id.clone(), member.incarnation),
                weight: member.profile.weight,
                zone: member.profile.zone.clone(),
                receives: availability == Availability::Live && penalty_until.is_none(),
                cordoned: false,
                availability,
            });
        }

        self.apply_cordons();
        // If only flapping members are left, give them shards anyway (S7).
        let receives = |participant: &Participant| participant.receives && participant.weight > 0;
        if !self.participants.iter().any(receives) {
            for participant in &mut self.participants {
                participant.receives =
                    participant.availability == Availability::Live && !participant.cordoned;
            }
        }
    }

    /// Returns whether shards must stay with their holders (O1). Besides an operator's freeze, this
    /// applies while only cordoned members can take shards. They are needed for failover, but must
    /// not get shards that are running elsewhere or reserved for a restart (S5).
    pub(super) fn is_frozen(&self) -> bool {
        let directives = self.input.directives;
        let ignores_cordon = |participant: &Participant| {
            directives.is_cordoned(participant.member_key.id()) && !participant.cordoned
        };
        directives.frozen || self.participants.iter().any(ignores_cordon)
    }

    /// Marks the cordoned participants, unless no other member could take their shards (O1).
    fn apply_cordons(&mut self) {
        let cordons = &self.input.directives.cordons;
        let is_listed = |participant: &Participant| cordons.contains(participant.member_key.id());
        let can_take_over = |participant: &Participant| {
            !is_listed(participant)
                && participant.weight > 0
                && participant.availability != Availability::Away
        };
        if self.participants.iter().any(can_take_over) {
            for participant in &mut self.participants {
                if is_listed(participant) {
                    participant.cordoned = true;
                    participant.receives = false;
                }
            }
        }
    }

    /// Returns, for each name, the latest incarnation that owns or has reserved a shard.
    fn holders(&self, listed_records: &[Option<&'a Member>]) -> BTreeMap<&'a MemberId, &'a Member> {
        let holding = self.referenced_members(|slot| match *slot {
            Slot::Free { reserved } => reserved,
            Slot::Owned { member, .. } => Some(member),
            // The member would have lost this shard anyway.
            Slot::Revoking { .. } => None,
        });
        let mut holders: BTreeMap<&MemberId, &Member> = BTreeMap::new();
        for member in holding.filter_map(|index| listed_records[index]) {
            let latest = holders.entry(&member.id).or_insert(member);
            if latest.incarnation < member.incarnation {
                *latest = member;
            }
        }
        holders
    }

    /// Schedules the next snapshot for the earliest time a member could expire, because the store
    /// doesn't send expiry notifications (G3). Polls sooner while acks are outstanding or members
    /// are returning from an outage, in case a hint is lost.
    fn set_refresh_at(&mut self, records: &[&Member], listed_records: &[Option<&Member>]) {
        let received_at = self.input.reply.received_at;
        let keyspace = &self.input.config.keyspace;
        let serving = records.iter().filter(|member| member.profile.keyspaces.contains(keyspace));
        for member in serving.chain(listed_records.iter().flatten()) {
            if let MemberState::Live { expires_in, .. } = member.state {
                let expiry = received_at + LeaseTiming::with_drift(expires_in);
                self.refresh_at = self.refresh_at.min(expiry);
            }
        }
        if self.input.recovery_until.is_some() || !self.unacked().is_empty() {
            let poll = (self.input.config.ttl / 10).clamp(MIN_POLL_INTERVAL, MAX_RETRY_DELAY);
            self.refresh_at = self.refresh_at.min(received_at + poll);
        }
        if self.statuses.contains(&OwnerStatus::Unknown) {
            self.refresh_at = received_at;
        }
        self.refresh_at = self.refresh_at.max(received_at + MIN_REFRESH_INTERVAL);
    }
}

impl<'a> PlanningInput<'a> {
    fn members(&self) -> &'a [MemberLife] {
        self.document.map_or(&[], |document| &document.members)
    }

    fn status(&self, record: Option<&Member>, has_rejoined: bool) -> OwnerStatus {
        // A member that has rejoined needs no more time to reconnect (G4). Its old incarnation is
        // still due if it rejoined during a quarantine.
        let is_protected = self.recovery_until.is_some() && !has_rejoined;
        match record.map(|member| member.state) {
            Some(MemberState::Live { evicted: false, .. }) => OwnerStatus::Live,
            Some(MemberState::Live { evicted: true, .. }) => OwnerStatus::Evicted,
            Some(MemberState::Due) if is_protected => OwnerStatus::Recovering,
            Some(MemberState::Due | MemberState::Ended { .. }) => OwnerStatus::Ended,
            None if self.reply.sent_at >= self.known_at => OwnerStatus::Missing,
            None => OwnerStatus::Unknown,
        }
    }

    /// Returns whether an absent member is within its grace period. The store tracks how long the
    /// member has been absent, so the grace period doesn't restart when a new planner takes over
    /// (S5).
    fn is_in_grace_period(&self, member: &Member, next_deadline: &mut NextDeadline) -> bool {
        let absent_for = match member.state {
            MemberState::Due => Duration::ZERO,
            MemberState::Ended {
                ago,
                reason: EndReason::Left | EndReason::Expired | EndReason::Died,
                ..
            } => ago,
            // Evicted members don't get a grace period, since they were evicted for being stuck.
            MemberState::Live { .. } | MemberState::Ended { reason: EndReason::Evicted, .. } => {
                return false;
            }
        };
        let until = self.reply.received_at
            + LeaseTiming::with_drift(self.config.grace_period.saturating_sub(absent_for));
        let in_grace_period =
            member.fixed && absent_for < self.config.grace_period && self.now < until;
        if in_grace_period {
            next_deadline.at(until);
        }
        in_grace_period
    }

    /// Returns when a flapping member becomes eligible for new shards again (S7).
    fn flap_penalty(&self, member: &Member) -> Option<Moment> {
        let MemberState::Ended { ago, reason: EndReason::Expired | EndReason::Died, flaps } =
            member.state
        else {
            return None;
        };
        let factor = 2_u32.checked_pow(flaps).unwrap_or(u32::MAX);
        let penalty = member.ttl.saturating_mul(factor).min(MAX_FLAP_PENALTY);
        let until = self.reply.received_at + penalty.saturating_sub(ago);
        (flaps > 0 && self.now < until).then_some(until)
    }
}
