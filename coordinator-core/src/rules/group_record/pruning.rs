//! Deletes departed members from a group's record.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use super::{GroupRecord, bump};
use crate::document::MemberLife;
use crate::member::{MAX_MEMBERS, TOMBSTONE_RETENTION};
use crate::rules::context::{NUMBER_RETENTION, RequestContext, millis};
use crate::rules::lease_record::LEASE_RETENTION;
use crate::rules::member_record::MemberRecord;
use crate::time::Moment;

/// The minimum interval between sweeps.
const SWEEP_INTERVAL: Duration = Duration::from_mins(1);

impl GroupRecord {
    /// Limits the record's size by tombstoning members that have been due for an hour and deleting
    /// old tombstones. Joins call this automatically, and it runs at most once a minute.
    pub fn sweep(&mut self, context: RequestContext) {
        let now = context.now;
        if now.since(self.last_sweep) < SWEEP_INTERVAL {
            return;
        }
        self.last_sweep = now;
        let cutoff = now - TOMBSTONE_RETENTION;
        if context.quarantine.is_none() {
            let due: Vec<_> = self
                .members
                .iter()
                .filter(|(_, record)| record.expires < cutoff)
                .map(|(member_key, _)| member_key.clone())
                .collect();
            self.mark_due_as_ended(&due, now);
        }

        let tombstoned_at = |record: &MemberRecord| Some(record.tombstone.as_ref()?.recorded_at);
        let mut times: Vec<_> = self.members.values().filter_map(tombstoned_at).collect();
        times.sort_unstable();
        let oldest_needed = times.iter().nth_back(MAX_MEMBERS - 1).copied();
        self.members.retain(|(id, incarnation), record| {
            let is_surplus =
                |at| oldest_needed.is_some_and(|oldest| at < oldest) && !record.may_have_shards();
            let should_delete =
                tombstoned_at(record).is_some_and(|at| at < cutoff || is_surplus(at));
            // A generated name is only reused by the same process, which supplies its own floor.
            let must_remember = record.fixed || incarnation.get() >= millis(now);
            if should_delete && must_remember {
                let last = self.retired.entry(id.clone()).or_default();
                *last = (*last).max(*incarnation);
            }
            !should_delete
        });

        let oldest_retained = millis(now - NUMBER_RETENTION);
        self.retired.retain(|_, last| last.get() >= oldest_retained);
    }

    /// Deletes the oldest tombstone, to fit the record into a store with a size limit. Returns
    /// `false` if there is none.
    pub fn discard_oldest_tombstone(&mut self) -> bool {
        let oldest = self
            .members
            .iter()
            .filter_map(|(key, record)| Some((record.tombstone.as_ref()?.recorded_at, key)))
            .min();
        let Some((_, member_key)) = oldest else {
            return false;
        };
        self.retire(member_key.clone());
        true
    }

    /// Keeps only `limit` incarnations that have ended or expired, so that a crash loop can't grow
    /// the record indefinitely. Incarnation numbers keep increasing.
    pub fn limit_departed(&mut self, limit: usize, now: Moment) {
        for member_key in self.departed_by_priority(now).into_iter().skip(limit) {
            self.retire(member_key);
            // A planner must see that the entry is missing, so that it can recreate it (G7).
            bump(&mut self.members_version);
        }
        if self.retired.len() > limit {
            self.forget_retired_names(now);
        }
    }

    /// Returns the entries that may be deleted early, starting with the most useful.
    ///
    /// Members with the same keyspaces form a service, and the services take turns, newest entry
    /// first. Otherwise, one service's restarts would displace another's tombstones and delay its
    /// takeovers.
    fn departed_by_priority(&self, now: Moment) -> Vec<MemberLife> {
        let mut services: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for (key, record) in &self.members {
            let departed_at = match &record.tombstone {
                Some(tombstone) => tombstone.recorded_at,
                None if record.is_due(now) && !record.evicted => record.expires,
                // Deleting an evicted entry would restart the planner's wait for it (G7).
                None => continue,
            };
            services.entry(record.keyspaces()).or_default().push((Reverse(departed_at), key));
        }

        let mut ranked = Vec::new();
        for mut entries in services.into_values() {
            entries.sort_unstable();
            ranked.extend(entries.into_iter().enumerate());
        }
        ranked.sort_unstable();
        ranked.into_iter().map(|(_rank, (_departed_at, key))| key.clone()).collect()
    }

    /// Deletes an entry, but remembers its incarnation number.
    fn retire(&mut self, member_key: MemberLife) {
        self.members.remove(&member_key);
        let (id, incarnation) = member_key;
        let last = self.retired.entry(id).or_default();
        *last = incarnation.max(*last);
    }

    /// Replaces retired names with the high-water mark (K3). Version 0.1.1 ignores the mark, so a
    /// name stays until the clock is well past its last incarnation.
    fn forget_retired_names(&mut self, now: Moment) {
        let cutoff = millis(now - LEASE_RETENTION);
        let forgotten = self.retired.extract_if(.., |_, last| last.get() < cutoff);
        self.high_water = self.high_water.max(forgotten.map(|(_, last)| last).max());
    }
}
