//! A simple model of the membership and assignment contracts.

use std::collections::BTreeMap;

use coordinator_core::machine::planner::PlannedSwap;
use coordinator_core::{
    Bytes, EndReason, Epoch, Eviction, FencingToken, Incarnation, Instance, KeyspaceReport,
    MEMBER_FORMAT, Member, MemberId, MemberLife, MemberState, Moment, PlannerFence, Snapshot,
    StoredDocument, Swapped, Versions,
};

use crate::handoff::world::{TTL, keyspace};

#[derive(Debug, Clone)]
struct Record {
    fixed: bool,
    serving: bool,
    expires_at: Moment,
    evicted: bool,
    ended: Option<(Moment, EndReason, u32)>,
    report: KeyspaceReport,
}

#[derive(Debug, Default)]
pub(crate) struct Store {
    pub(crate) document: Option<(Epoch, Bytes)>,
    planner: FencingToken,
    /// The last epoch or incarnation issued. Both use the same counter.
    numbers: u64,
    members: BTreeMap<MemberLife, Record>,
}

impl Store {
    /// Starts an incarnation, or returns `None` if the name is taken.
    pub(crate) fn join(
        &mut self,
        now: Moment,
        id: &MemberId,
        fixed: bool,
        serving: bool,
    ) -> Option<Incarnation> {
        let incarnations: Vec<MemberLife> =
            self.members.keys().filter(|member_key| member_key.0 == *id).cloned().collect();
        for member_key in incarnations {
            if self.is_live(now, &member_key) {
                return None;
            }
            self.end(now, &member_key);
        }
        self.numbers += 1;
        let incarnation = Incarnation::new(self.numbers);
        let record = Record {
            fixed,
            serving,
            expires_at: now + TTL,
            evicted: false,
            ended: None,
            report: KeyspaceReport::default(),
        };
        self.members.insert((id.clone(), incarnation), record);
        Some(incarnation)
    }

    /// Handles a heartbeat. Returns whether the incarnation is live.
    pub(crate) fn heartbeat(
        &mut self,
        now: Moment,
        member_key: &MemberLife,
        serving: bool,
        report: &KeyspaceReport,
    ) -> bool {
        if !self.is_live(now, member_key) {
            return false;
        }
        let Some(record) = self.members.get_mut(member_key) else {
            return false;
        };
        if record.evicted {
            return false;
        }
        record.expires_at = now + TTL;
        record.serving = serving;
        let seen = record.report.seen.max(report.seen);
        record.report = KeyspaceReport { seen, draining: report.draining.clone() };
        true
    }

    pub(crate) fn leave(&mut self, now: Moment, member_key: &MemberLife) {
        if self.is_live(now, member_key)
            && let Some(record) = self.members.get_mut(member_key)
        {
            record.ended = Some((now, EndReason::Left, 0));
        }
    }

    pub(crate) fn evict(&mut self, now: Moment, member_key: &MemberLife) -> Eviction {
        match self.members.get_mut(member_key) {
            Some(record) if record.ended.is_some() => Eviction::Ended,
            Some(record) => {
                record.evicted = true;
                Eviction::Marked
            }
            None => {
                let record = Record {
                    fixed: false,
                    serving: false,
                    expires_at: now + TTL,
                    evicted: true,
                    ended: None,
                    report: KeyspaceReport::default(),
                };
                self.members.insert(member_key.clone(), record);
                Eviction::Entered
            }
        }
    }

    /// Simulates manually deleting a record (G7).
    pub(crate) fn erase(&mut self, member_key: &MemberLife) {
        self.members.remove(member_key);
    }

    pub(crate) fn lead(&mut self, token: FencingToken) -> PlannerFence {
        if token < self.planner {
            return PlannerFence::Fenced { by: self.planner };
        }
        self.planner = token;
        PlannerFence::Led(self.load())
    }

    pub(crate) fn load(&self) -> Option<StoredDocument> {
        let (epoch, document) = self.document.clone()?;
        Some(StoredDocument { epoch, document })
    }

    pub(crate) fn swap(&mut self, now: Moment, swap: &PlannedSwap) -> Swapped {
        if swap.token < self.planner {
            return Swapped::Fenced { by: self.planner };
        }
        let found = self.document.as_ref().map(|(epoch, _)| *epoch);
        if swap.expected != found {
            return Swapped::Conflict { found };
        }
        let live = |member_key: &&MemberLife| {
            self.is_live(now, member_key) || !self.members.contains_key(member_key)
        };
        let not_ended: Vec<MemberLife> = swap.ended.iter().filter(live).cloned().collect();
        if !not_ended.is_empty() {
            return Swapped::NotEnded(not_ended);
        }
        for member_key in &swap.ended {
            self.end(now, member_key);
        }
        self.planner = swap.token;
        self.numbers += 1;
        let epoch = Epoch::new(self.numbers);
        self.document = Some((epoch, swap.document.clone()));
        Swapped::Stored(epoch)
    }

    pub(crate) fn snapshot(&self, now: Moment) -> Snapshot {
        let member = |(member_key, record): (&MemberLife, &Record)| {
            let (id, incarnation) = member_key.clone();
            let instance = Instance::from_random(u128::from(incarnation.get()));
            let mut member = Member::new(id, incarnation, instance, TTL);
            member.fixed = record.fixed;
            member.profile.format = MEMBER_FORMAT;
            if record.serving {
                member.profile.keyspaces.insert(keyspace());
            }
            member.report.insert(keyspace(), record.report.clone());
            member.state = match record.ended {
                Some((at, reason, flaps)) => {
                    MemberState::Ended { ago: now.since(at), reason, flaps }
                }
                None if now >= record.expires_at => MemberState::Due,
                None => MemberState::Live {
                    expires_in: record.expires_at.since(now),
                    evicted: record.evicted,
                },
            };
            member
        };
        let versions = Versions::default();
        Snapshot { versions, members: self.members.iter().map(member).collect() }
    }

    fn is_live(&self, now: Moment, member_key: &MemberLife) -> bool {
        let live = |record: &Record| record.ended.is_none() && now < record.expires_at;
        self.members.get(member_key).is_some_and(live)
    }

    /// Tombstones a due member.
    fn end(&mut self, now: Moment, member_key: &MemberLife) {
        let within = |at: Moment| now.since(at) <= std::time::Duration::from_mins(10);
        let expired = |(other, record): (&MemberLife, &Record)| {
            other.0 == member_key.0
                && matches!(record.ended, Some((at, EndReason::Expired, _)) if within(at))
        };
        let before = self.members.iter().filter(|entry| expired(*entry)).count();
        if let Some(record) = self.members.get_mut(member_key)
            && record.ended.is_none()
        {
            let flaps = u32::try_from(before + 1).unwrap_or(u32::MAX);
            let reason = if record.evicted { EndReason::Evicted } else { EndReason::Expired };
            record.ended = Some((now, reason, flaps));
        }
    }
}
