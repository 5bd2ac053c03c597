//! A minimal implementation of the membership and assignment contracts.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use coordinator_core::machine::planner::PlannedSwap;
use coordinator_core::{
    Document, EndReason, Epoch, ErrorKind, Eviction, FencingToken, Incarnation, Instance,
    KeyspaceReport, Member, MemberId, MemberLife, MemberState, Moment, PlannerFence, Snapshot,
    StoredDocument, Swapped, Versions,
};

use super::{Defect, TTL, keyspace};
use crate::clock::duration;
use crate::outline::Fork;

/// After this many units, the time since an incarnation ended no longer matters.
const LONG_AGO: u32 = 2 * TTL;

#[derive(Debug, Clone)]
struct Record {
    expires: Moment,
    evicted: bool,
    ended: Option<(Moment, EndReason)>,
    report: KeyspaceReport,
}

/// The store's data. Its counters keep increasing after data loss; a real store uses wall-clock
/// time to achieve this (K1).
#[derive(Clone)]
pub(super) struct Store {
    defect: Option<Defect>,
    pub(super) document: Option<Document>,
    pub(super) bytes: Option<StoredDocument>,
    planner: FencingToken,
    epoch: u64,
    incarnation: u64,
    members: BTreeMap<MemberLife, Record>,
    /// The end of the quarantine, if there is one (I2).
    quarantined_until: Moment,
}

/// Prints only the fields that affect behavior.
impl fmt::Debug for Store {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Store")
            .field("document", &self.document)
            .field("planner", &self.planner)
            .field("members", &self.members)
            .field("silent_until", &self.quarantined_until)
            .finish_non_exhaustive()
    }
}

impl Fork for Store {
    fn fork(&self) -> Self {
        self.clone()
    }
}

impl Store {
    pub(super) fn new(defect: Option<Defect>) -> Self {
        Self {
            defect,
            document: None,
            bytes: None,
            planner: FencingToken::default(),
            epoch: 0,
            incarnation: 0,
            members: BTreeMap::new(),
            quarantined_until: Moment::ZERO,
        }
    }

    /// Simulates total data loss.
    pub(super) fn lose_data(&mut self, now: Moment) {
        self.document = None;
        self.bytes = None;
        self.planner = FencingToken::default();
        self.members.clear();
        self.quarantined_until = now + duration(TTL);
    }

    /// Returns whether any records are obsolete.
    pub(super) fn has_obsolete_records(&self, now: Moment) -> bool {
        self.members.iter().any(|member| self.is_stale(now, member))
    }

    /// Removes obsolete records.
    pub(super) fn remove_obsolete_records(&mut self, now: Moment) {
        let stale: Vec<MemberLife> = (self.members.iter())
            .filter(|member| self.is_stale(now, *member))
            .map(|(key, _)| key.clone())
            .collect();
        for key in stale {
            self.members.remove(&key);
        }
    }

    fn is_stale(&self, now: Moment, (key, record): (&MemberLife, &Record)) -> bool {
        let named = self.document.as_ref().is_some_and(|it| it.members.contains(key));
        let ended = record.ended;
        !named && ended.is_some_and(|(at, _)| now >= at + duration(LONG_AGO))
    }

    /// Starts a new incarnation. Returns `None` if the member ID already has a live incarnation.
    pub(super) fn join(&mut self, now: Moment, id: &MemberId) -> Option<Incarnation> {
        let keys: Vec<MemberLife> = self.members.keys().filter(|it| it.0 == *id).cloned().collect();
        for key in keys {
            if self.is_live(now, &key) {
                return None;
            }
            if now >= self.quarantined_until {
                self.end(now, &key);
            }
        }
        self.incarnation += 1;
        let incarnation = Incarnation::new(self.incarnation);
        let record = Record {
            expires: self.expiry(now),
            evicted: false,
            ended: None,
            report: KeyspaceReport::default(),
        };
        self.members.insert((id.clone(), incarnation), record);
        Some(incarnation)
    }

    /// Records a heartbeat and returns whether the incarnation is still live.
    pub(super) fn heartbeat(
        &mut self,
        now: Moment,
        key: &MemberLife,
        report: &KeyspaceReport,
    ) -> bool {
        let (live, expires) = (self.is_live(now, key), self.expiry(now));
        let newest = Epoch::new(self.epoch);
        let untied = self.defect == Some(Defect::UntiedAck);
        let Some(record) = self.members.get_mut(key) else {
            return false;
        };
        if record.evicted || !live {
            return false;
        }
        record.expires = expires;
        let seen = if untied { newest } else { report.seen };
        record.report = KeyspaceReport {
            seen: record.report.seen.max(seen),
            draining: report.draining.clone(),
        };
        true
    }

    pub(super) fn evict(&mut self, now: Moment, key: &MemberLife) -> Eviction {
        let expires = now + duration(TTL);
        if let Some(record) = self.members.get_mut(key) {
            if record.ended.is_some() {
                return Eviction::Ended;
            }
            record.evicted = true;
            return Eviction::Marked;
        }
        let record =
            Record { expires, evicted: true, ended: None, report: KeyspaceReport::default() };
        self.members.insert(key.clone(), record);
        Eviction::Entered
    }

    pub(super) fn lead(&mut self, token: FencingToken) -> PlannerFence {
        if token < self.planner {
            return PlannerFence::Fenced { by: self.planner };
        }
        self.planner = token;
        PlannerFence::Led(self.bytes.clone())
    }

    /// Stores the document in `swap` if the swap's preconditions hold.
    pub(super) fn swap(&mut self, now: Moment, swap: &PlannedSwap) -> Result<Swapped, ErrorKind> {
        let unchecked = self.defect == Some(Defect::UncheckedSwap);
        if swap.token < self.planner && !unchecked {
            return Ok(Swapped::Fenced { by: self.planner });
        }
        let found = self.bytes.as_ref().map(|stored| stored.epoch);
        if swap.expected != found && !unchecked {
            return Ok(Swapped::Conflict { found });
        }
        if now < self.quarantined_until {
            return Err(ErrorKind::Quarantined { ends_within: self.quarantined_until.since(now) });
        }
        let lasts = |key: &&MemberLife| self.is_live(now, key) || !self.members.contains_key(*key);
        let not_ended: Vec<MemberLife> = swap.ended.iter().filter(lasts).cloned().collect();
        if !not_ended.is_empty() {
            return Ok(Swapped::NotEnded(not_ended));
        }
        for key in &swap.ended {
            self.end(now, key);
        }
        self.planner = swap.token;
        self.epoch += 1;
        let epoch = Epoch::new(self.epoch);
        self.document = Document::decode(epoch, &swap.document).ok();
        self.bytes = Some(StoredDocument { epoch, document: swap.document.clone() });
        Ok(Swapped::Stored(epoch))
    }

    pub(super) fn snapshot(&self, now: Moment) -> Snapshot {
        let member = |(key, record): (&MemberLife, &Record)| {
            let (id, incarnation) = key.clone();
            let mut member = Member::new(id, incarnation, Instance::from_random(0), duration(TTL));
            member.profile.keyspaces.insert(keyspace());
            member.report.insert(keyspace(), record.report.clone());
            member.state = match record.ended {
                Some((at, reason)) => MemberState::Ended {
                    ago: now.since(at).min(duration(LONG_AGO)),
                    reason,
                    flaps: 0,
                },
                None if now >= record.expires => MemberState::Due,
                None => MemberState::Live {
                    expires_in: record.expires.since(now).min(duration(LONG_AGO)),
                    evicted: record.evicted,
                },
            };
            member
        };
        Snapshot {
            versions: Versions::default(),
            members: self.members.iter().map(member).collect(),
        }
    }

    fn expiry(&self, now: Moment) -> Moment {
        match self.defect {
            Some(Defect::NeverDue) => Moment::since_origin(Duration::MAX),
            Some(Defect::ShortTtl) => now + duration(TTL / 2),
            Some(Defect::UncheckedSwap | Defect::UntiedAck) | None => now + duration(TTL),
        }
    }

    fn is_live(&self, now: Moment, key: &MemberLife) -> bool {
        let live = |record: &Record| record.ended.is_none() && now < record.expires;
        self.members.get(key).is_some_and(live)
    }

    /// Turns an expired incarnation into a tombstone.
    fn end(&mut self, now: Moment, key: &MemberLife) {
        if let Some(record) = self.members.get_mut(key)
            && record.ended.is_none()
        {
            let reason = if record.evicted { EndReason::Evicted } else { EndReason::Expired };
            record.ended = Some((now, reason));
        }
    }
}
