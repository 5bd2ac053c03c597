//! Records which member worked on each shard and when, and which writes the store accepted. The
//! final checks rely on this global view, which no real node has.

use std::time::Duration;

use coordinator_node::FencingToken;

/// Identifies one ownership period.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct OwnershipId(usize);

/// How the observer determines whether a member still trusts its lease. The observer performs this
/// check because a frozen member can't.
pub(crate) enum Trust {
    /// The member is in this process, so the observer queries its guard.
    Local(Box<dyn Fn() -> bool + Send>),
    /// The member is in another process, and has reported this deadline.
    Reported(Duration),
}

impl Trust {
    fn holds(&self, now: Duration) -> bool {
        match self {
            Self::Local(is_trusted) => is_trusted(),
            Self::Reported(until) => now < *until,
        }
    }
}

/// The period in which one member works on one shard.
struct Ownership {
    shard: usize,
    member: String,
    token: FencingToken,
    began: Duration,
    trust: Trust,
    /// The starting position in the shard's log, or `None` until the checkpoint has loaded.
    claimed: Option<usize>,
    /// Events processed since the last save.
    unsaved: usize,
    /// When the member stopped working on the shard or was frozen.
    stopped: Option<Duration>,
    /// Whether the work has finished, as opposed to being frozen.
    ended: bool,
    /// Whether the work drained cleanly, with everything saved.
    drained: bool,
    /// Whether we still need to attempt a late write with this token.
    needs_late_write: bool,
}

/// A delayed write from a stopped member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct LateWrite {
    pub(crate) shard: usize,
    pub(crate) member: String,
    pub(crate) token: FencingToken,
}

/// How the store handled a [`LateWrite`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum WriteOutcome {
    Accepted,
    /// The write was fenced out by a higher token.
    Rejected,
}

/// How the work on a shard ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Ending {
    /// The work finished cleanly, with everything saved.
    Drained,
    Interrupted,
}

/// The observed state of one shard.
#[derive(Default)]
struct Shard {
    /// The shard's ownership periods, oldest first.
    ownerships: Vec<usize>,
    /// The highest position known to be saved.
    saved: usize,
}

/// Statistics for the whole run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Stats {
    /// The number of times a shard moved to another member, or to a new incarnation of the same
    /// member.
    pub(crate) handoffs: usize,
    /// The number of handoffs in which the old owner drained cleanly.
    pub(crate) drained: usize,
    /// The longest time a previously owned shard went without a working owner.
    pub(crate) longest_unowned: Duration,
    /// Events processed, including unsaved events that had to be reprocessed.
    pub(crate) folded: usize,
    /// Late writes that the store rejected.
    pub(crate) rejected: usize,
    /// How many times two members believed they owned the same shard.
    pub(crate) overlaps: usize,
}

/// The record of a run.
pub(crate) struct Observer {
    ownerships: Vec<Ownership>,
    shards: Vec<Shard>,
    stats: Stats,
    /// Descriptions of the violated guarantees.
    violations: Vec<String>,
}

impl Observer {
    /// Creates an empty record.
    pub(crate) fn new(shards: u16) -> Self {
        Self {
            ownerships: Vec::new(),
            shards: (0..shards).map(|_| Shard::default()).collect(),
            stats: Stats::default(),
            violations: Vec::new(),
        }
    }

    /// Records that a member started working on a shard.
    pub(crate) fn begins(
        &mut self,
        now: Duration,
        shard: usize,
        member: &str,
        token: FencingToken,
        trust: Trust,
    ) -> OwnershipId {
        self.check_single_owner(now, shard, member);
        self.count_handoff(now, shard, token);
        let id = self.ownerships.len();
        self.shards[shard].ownerships.push(id);
        self.ownerships.push(Ownership {
            shard,
            member: member.to_owned(),
            token,
            began: now,
            trust,
            claimed: None,
            unsaved: 0,
            stopped: None,
            ended: false,
            drained: false,
            needs_late_write: false,
        });
        OwnershipId(id)
    }

    /// Checks the ONE-OWNER invariant. A trust window can't be extended after it expires, so any
    /// overlap can be detected when the next owner starts.
    fn check_single_owner(&mut self, now: Duration, shard: usize, member: &str) {
        for id in &self.shards[shard].ownerships {
            let other = &self.ownerships[*id];
            if !other.ended && other.trust.holds(now) {
                self.stats.overlaps += 1;
                self.violations.push(format!(
                    "shard {shard}: {member} started while {} still trusted its lease",
                    other.member
                ));
            }
        }
    }

    /// Records an extended trust deadline. The report may arrive after another ownership has begun.
    pub(crate) fn reported(&mut self, OwnershipId(id): OwnershipId, until: Duration) {
        let ownership = &mut self.ownerships[id];
        let Trust::Reported(before) = ownership.trust else {
            return;
        };
        ownership.trust = Trust::Reported(until.max(before));

        let ownership = &self.ownerships[id];
        let later = self.shards[ownership.shard]
            .ownerships
            .iter()
            .skip_while(|other| **other != id)
            .skip(1)
            .map(|other| &self.ownerships[*other]);
        for other in later {
            if !ownership.ended && (before..until).contains(&other.began) {
                self.stats.overlaps += 1;
                self.violations.push(format!(
                    "shard {}: {} started while {} still trusted its lease",
                    ownership.shard, other.member, ownership.member
                ));
            }
        }
    }

    fn count_handoff(&mut self, now: Duration, shard: usize, token: FencingToken) {
        let Some(previous_id) = self.shards[shard].ownerships.last() else {
            return;
        };
        let previous = &self.ownerships[*previous_id];
        // Failed work is retried under the same grant, which is not a handoff.
        if previous.token != token {
            self.stats.handoffs += 1;
            if previous.drained {
                self.stats.drained += 1;
            }
        }
        let unowned = now.saturating_sub(previous.stopped.unwrap_or(now));
        self.stats.longest_unowned = self.stats.longest_unowned.max(unowned);
    }

    /// Records that an owner loaded its checkpoint and is resuming from `position`.
    pub(crate) fn claimed(&mut self, OwnershipId(id): OwnershipId, position: usize) {
        let ownership = &mut self.ownerships[id];
        ownership.claimed = Some(position);
        let shard = &mut self.shards[ownership.shard];
        if position < shard.saved {
            self.violations.push(format!(
                "shard {}: {} resumed from position {position}, but {} was already saved",
                ownership.shard, ownership.member, shard.saved
            ));
        }
        // The position can be higher than the one we recorded if an owner crashed before its last
        // save was acknowledged.
        shard.saved = shard.saved.max(position);
    }

    /// Records that an owner processed one more event.
    pub(crate) fn folded(&mut self, OwnershipId(id): OwnershipId) {
        self.stats.folded += 1;
        self.ownerships[id].unsaved += 1;
    }

    /// Records that the store accepted an owner's events up to `position`.
    pub(crate) fn saved(&mut self, OwnershipId(id): OwnershipId, position: usize) {
        let ownership = &mut self.ownerships[id];
        let from = position.saturating_sub(ownership.unsaved);
        ownership.unsaved = 0;

        let shard = &mut self.shards[ownership.shard];
        let superseded = shard
            .ownerships
            .iter()
            .filter(|other| **other > id)
            .any(|other| self.ownerships[*other].claimed.is_some());
        let is_consistent = if superseded {
            // A save can be applied before the next owner claims the shard, but acknowledged
            // afterward. In that case, the new owner must have loaded the saved position.
            position <= shard.saved
        } else {
            from == shard.saved
        };
        if !is_consistent {
            let member = &self.ownerships[id].member;
            self.violations.push(format!(
                "shard {}: {member}'s events {from} to {position} were accepted at saved \
                 position {}",
                self.ownerships[id].shard, shard.saved
            ));
        }
        shard.saved = shard.saved.max(position);
    }

    /// Records that an owner stopped working.
    pub(crate) fn ended(&mut self, now: Duration, OwnershipId(id): OwnershipId, ending: Ending) {
        let ownership = &mut self.ownerships[id];
        // If the work drained before it was dropped, we have already recorded that it ended.
        if !ownership.ended {
            ownership.ended = true;
            ownership.drained = ending == Ending::Drained;
            ownership.stopped.get_or_insert(now);
        }
    }

    /// Records that a member stopped working because it was frozen or killed.
    pub(crate) fn stopped(&mut self, now: Duration, member: &str) {
        for ownership in self.open_ownerships(member) {
            ownership.stopped.get_or_insert(now);
        }
    }

    /// Records that a member is about to be disconnected, frozen or killed, so its writes may
    /// arrive late.
    pub(crate) fn may_write_late(&mut self, member: &str) {
        for ownership in self.open_ownerships(member) {
            ownership.needs_late_write = ownership.claimed.is_some();
        }
    }

    fn open_ownerships(&mut self, member: &str) -> impl Iterator<Item = &mut Ownership> {
        self.ownerships
            .iter_mut()
            .filter(move |ownership| ownership.member == member && !ownership.ended)
    }

    /// Returns the number of shards and unsaved events that a member currently has.
    pub(crate) fn workload(&self, member: &str) -> Workload {
        let mut workload = Workload::default();
        for ownership in &self.ownerships {
            if ownership.member == member && ownership.stopped.is_none() {
                workload.shards += 1;
                workload.unsaved += ownership.unsaved;
            }
        }
        workload
    }

    /// Returns the pending late writes for shards that a newer owner has claimed. Each write is
    /// returned only once.
    pub(crate) fn late_writes(&mut self) -> Vec<LateWrite> {
        let mut late_writes = Vec::new();
        for shard in &self.shards {
            let newest =
                shard.ownerships.iter().rfind(|id| self.ownerships[**id].claimed.is_some());
            let Some(fence) = newest.map(|id| self.ownerships[*id].token) else {
                continue;
            };
            for id in &shard.ownerships {
                let ownership = &mut self.ownerships[*id];
                if ownership.token < fence && ownership.needs_late_write {
                    ownership.needs_late_write = false;
                    late_writes.push(LateWrite {
                        shard: ownership.shard,
                        member: ownership.member.clone(),
                        token: ownership.token,
                    });
                }
            }
        }
        late_writes
    }

    /// Records whether the store rejected a late write because of a higher token.
    pub(crate) fn record_late_write(&mut self, late_write: &LateWrite, outcome: WriteOutcome) {
        if outcome == WriteOutcome::Rejected {
            self.stats.rejected += 1;
        } else {
            self.violations.push(format!(
                "shard {}: a late write from {} was not rejected",
                late_write.shard, late_write.member
            ));
        }
    }

    /// Records a violation that was detected elsewhere.
    pub(crate) fn violated(&mut self, description: String) {
        self.violations.push(description);
    }

    /// Returns the shard's owner, including one that is frozen but not yet replaced.
    pub(crate) fn owner(&self, shard: usize) -> Option<&str> {
        let last = self.shards[shard].ownerships.last()?;
        let ownership = &self.ownerships[*last];
        (!ownership.ended).then_some(ownership.member.as_str())
    }

    /// Returns the number of saved events in a shard.
    pub(crate) fn saved_of(&self, shard: usize) -> usize {
        self.shards[shard].saved
    }

    /// Returns the number of saved events across all shards.
    pub(crate) fn saved_total(&self) -> usize {
        self.shards.iter().map(|shard| shard.saved).sum()
    }

    pub(crate) fn stats(&self) -> Stats {
        self.stats
    }

    pub(crate) fn violations(&self) -> &[String] {
        &self.violations
    }
}

/// A snapshot of a member's workload.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Workload {
    /// The number of shards the member is working on.
    pub(crate) shards: usize,
    /// The number of events the member has processed but not saved.
    pub(crate) unsaved: usize,
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicBool, Ordering};

    use super::*;

    fn at(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    /// Sets up one shard on which `a` has saved 10 events and processed 3 more.
    fn with_a(trusted: &Arc<AtomicBool>) -> (Observer, OwnershipId) {
        let mut observer = Observer::new(1);
        let trusted = trusted.clone();
        let local = Trust::Local(Box::new(move || trusted.load(Ordering::Relaxed)));
        let a = observer.begins(at(0), 0, "a", FencingToken::new(1), local);
        observer.claimed(a, 0);
        (0..10).for_each(|_| observer.folded(a));
        observer.saved(a, 10);
        (0..3).for_each(|_| observer.folded(a));
        (observer, a)
    }

    fn begin_b(observer: &mut Observer, now: Duration) -> OwnershipId {
        let trust = Trust::Local(Box::new(|| true));
        observer.begins(now, 0, "b", FencingToken::new(2), trust)
    }

    #[test]
    fn a_graceful_handoff_is_not_a_violation() {
        let trusted = Arc::new(AtomicBool::new(true));
        let (mut observer, a) = with_a(&trusted);
        observer.saved(a, 13);
        observer.ended(at(5), a, Ending::Drained);
        let b = begin_b(&mut observer, at(7));
        observer.claimed(b, 13);
        assert_eq!(observer.violations(), [""; 0]);
        let stats = observer.stats();
        assert_eq!((stats.handoffs, stats.drained), (1, 1));
        assert_eq!(stats.longest_unowned, at(2));
    }

    #[test]
    fn starting_within_the_previous_trust_window_is_an_overlap() {
        let trusted = Arc::new(AtomicBool::new(true));
        let (mut observer, _) = with_a(&trusted);
        begin_b(&mut observer, at(5));
        assert_eq!(observer.stats().overlaps, 1);
        assert_eq!(observer.violations(), ["shard 0: b started while a still trusted its lease"]);
    }

    /// Sets up one shard where `a` trusts its lease until 5 s and `b` starts at 7 s.
    fn with_a_of_another_process() -> (Observer, OwnershipId) {
        let mut observer = Observer::new(1);
        let a = observer.begins(at(0), 0, "a", FencingToken::new(1), Trust::Reported(at(5)));
        observer.claimed(a, 0);
        let b = Trust::Reported(at(20));
        observer.begins(at(7), 0, "b", FencingToken::new(2), b);
        (observer, a)
    }

    #[test]
    fn a_late_trust_report_can_reveal_an_overlap() {
        let (mut observer, a) = with_a_of_another_process();
        observer.reported(a, at(6));
        assert_eq!(observer.stats().overlaps, 0);
        observer.reported(a, at(8));
        observer.reported(a, at(9));
        assert_eq!(observer.violations(), ["shard 0: b started while a still trusted its lease"]);
        assert_eq!(observer.stats().overlaps, 1);
    }

    #[test]
    fn trust_lasts_until_the_reported_deadline() {
        let (mut observer, _) = with_a_of_another_process();
        let begin = |observer: &mut Observer, second, token| {
            let trust = Trust::Reported(at(60));
            observer.begins(at(second), 0, "c", FencingToken::new(token), trust);
        };
        begin(&mut observer, 20, 3);
        assert_eq!(observer.stats().overlaps, 0);
        begin(&mut observer, 59, 4);
        assert_eq!(observer.stats().overlaps, 1);
    }

    #[test]
    fn a_frozen_member_with_an_expired_lease_does_not_overlap() {
        let trusted = Arc::new(AtomicBool::new(true));
        let (mut observer, _) = with_a(&trusted);
        let hit = observer.workload("a");
        assert_eq!((hit.shards, hit.unsaved), (1, 3));
        observer.stopped(at(5), "a");
        assert_eq!(observer.workload("a"), Workload::default());
        trusted.store(false, Ordering::Relaxed);
        begin_b(&mut observer, at(15));
        assert_eq!(observer.violations(), [""; 0]);
        assert_eq!(observer.stats().longest_unowned, at(10));
        assert_eq!(observer.stats().drained, 0);
    }

    #[test]
    fn a_late_write_is_tried_once_and_only_after_the_successors_claim() {
        let trusted = Arc::new(AtomicBool::new(false));
        let (mut observer, _) = with_a(&trusted);
        observer.may_write_late("a");
        let b = begin_b(&mut observer, at(15));
        assert_eq!(observer.late_writes(), []);
        observer.claimed(b, 10);
        let late_writes = observer.late_writes();
        assert_eq!(late_writes.len(), 1);
        assert_eq!(observer.late_writes(), []);
        observer.record_late_write(&late_writes[0], WriteOutcome::Rejected);
        assert_eq!((observer.stats().rejected, observer.violations().len()), (1, 0));
        observer.record_late_write(&late_writes[0], WriteOutcome::Accepted);
        assert_eq!(observer.violations(), ["shard 0: a late write from a was not rejected"]);
    }

    #[test]
    fn a_retry_under_the_same_token_is_not_a_handoff() {
        let (mut observer, a) = with_a(&Arc::new(AtomicBool::new(true)));
        observer.ended(at(5), a, Ending::Interrupted);
        let again = observer.begins(at(6), 0, "a", FencingToken::new(1), Trust::Reported(at(9)));
        observer.claimed(again, 10);
        assert_eq!(observer.stats().handoffs, 0);
        assert_eq!(observer.violations(), [""; 0]);
    }

    #[test]
    fn a_checkpoint_that_goes_back_is_a_violation() {
        let (mut observer, _) = with_a(&Arc::new(AtomicBool::new(false)));
        let b = begin_b(&mut observer, at(15));
        observer.claimed(b, 9);
        assert_eq!(
            observer.violations(),
            ["shard 0: b resumed from position 9, but 10 was already saved"]
        );
    }

    #[test]
    fn a_save_that_is_accepted_after_a_later_claim_is_a_violation() {
        let (mut observer, a) = with_a(&Arc::new(AtomicBool::new(false)));
        let b = begin_b(&mut observer, at(15));
        observer.claimed(b, 10);
        observer.saved(a, 13);
        assert_eq!(
            observer.violations(),
            ["shard 0: a's events 10 to 13 were accepted at saved position 10"]
        );
    }

    #[test]
    fn a_late_ack_for_a_save_the_successor_saw_is_allowed() {
        let (mut observer, a) = with_a(&Arc::new(AtomicBool::new(false)));
        let b = begin_b(&mut observer, at(15));
        observer.claimed(b, 13);
        observer.saved(a, 13);
        assert_eq!(observer.violations(), [""; 0]);
        assert_eq!(observer.saved_total(), 13);
    }
}
