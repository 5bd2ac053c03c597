//! Records which member works on which shard in true time, and which writes the store accepted. No
//! node of a real fleet has this global view. The verdict is based on it.

use std::time::Duration;

use coordinator_node::FencingToken;

/// Identifies one ownership.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct OwnershipId(usize);

/// How the observer learns whether a member still trusts its lease on a shard. A frozen member does
/// not check its lease, so the observer checks it in true time.
pub(crate) enum Trust {
    /// The member is in this process, so the observer asks it directly.
    Asked(Box<dyn Fn() -> bool + Send>),
    /// The member is in another process, and has reported this deadline.
    Reported(Duration),
}

impl Trust {
    fn holds(&self, now: Duration) -> bool {
        match self {
            Self::Asked(ask) => ask(),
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
    /// The position in the shard's log at which it started. `None` until its claim is answered.
    claimed: Option<usize>,
    /// Events folded since the last save.
    in_hand: usize,
    /// When its work stopped or froze.
    stopped: Option<Duration>,
    /// Whether the work has ended for good, as opposed to being frozen.
    ended: bool,
    /// Whether it ended because it was asked to, with everything saved.
    drained: bool,
    /// Whether a late write with its token is still to be attempted.
    late_write: bool,
}

/// A write that a stopped member may have sent, and that arrives late.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct LateWrite {
    pub(crate) shard: usize,
    pub(crate) member: String,
    pub(crate) token: FencingToken,
}

/// The observations of one shard.
#[derive(Default)]
struct Shard {
    /// Its ownerships, oldest first.
    ownerships: Vec<usize>,
    /// The highest position known to be saved.
    saved: usize,
}

/// Figures of the whole run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Figures {
    /// Shards that passed to another member, or to a new incarnation of the same member.
    pub(crate) hand_offs: usize,
    /// The hand-offs in which the old owner had drained cleanly.
    pub(crate) drained: usize,
    /// The longest time for which a previously owned shard had no working owner.
    pub(crate) longest_unowned: Duration,
    /// Events folded, including those folded again because they had not been saved.
    pub(crate) folded: usize,
    /// Late writes of stopped members that the store refused.
    pub(crate) refused: usize,
    /// The number of times that two members could both believe that they owned a shard.
    pub(crate) overlaps: usize,
}

/// The record of a run.
pub(crate) struct Observer {
    ownerships: Vec<Ownership>,
    shards: Vec<Shard>,
    figures: Figures,
    /// Descriptions of the violated guarantees.
    violations: Vec<String>,
}

impl Observer {
    /// Creates an empty record.
    pub(crate) fn new(shards: u16) -> Self {
        Self {
            ownerships: Vec::new(),
            shards: (0..shards).map(|_| Shard::default()).collect(),
            figures: Figures::default(),
            violations: Vec::new(),
        }
    }

    /// Records that a member begins to work on a shard.
    pub(crate) fn begins(
        &mut self,
        now: Duration,
        shard: usize,
        member: &str,
        token: FencingToken,
        trust: Trust,
    ) -> OwnershipId {
        self.check_alone(now, shard, member);
        self.count_hand_off(now, shard, token);
        let id = self.ownerships.len();
        self.shards[shard].ownerships.push(id);
        self.ownerships.push(Ownership {
            shard,
            member: member.to_owned(),
            token,
            began: now,
            trust,
            claimed: None,
            in_hand: 0,
            stopped: None,
            ended: false,
            drained: false,
            late_write: false,
        });
        OwnershipId(id)
    }

    /// ONE-OWNER. Trust never comes back once it has ended, so an overlap can be seen at the
    /// moment when the later of the two begins.
    fn check_alone(&mut self, now: Duration, shard: usize, member: &str) {
        for id in &self.shards[shard].ownerships {
            let other = &self.ownerships[*id];
            if !other.ended && other.trust.holds(now) {
                self.figures.overlaps += 1;
                self.violations.push(format!(
                    "shard {shard}: {member} began while {} still trusted",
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
        let of_shard = &self.shards[ownership.shard].ownerships;
        let later = of_shard.iter().skip_while(|other| **other != id).skip(1);
        for other in later.map(|other| &self.ownerships[*other]) {
            if !ownership.ended && (before..until).contains(&other.began) {
                self.figures.overlaps += 1;
                self.violations.push(format!(
                    "shard {}: {} began while {} still trusted",
                    ownership.shard, other.member, ownership.member
                ));
            }
        }
    }

    fn count_hand_off(&mut self, now: Duration, shard: usize, token: FencingToken) {
        let Some(last) = self.shards[shard].ownerships.last() else {
            return;
        };
        let last = &self.ownerships[*last];
        // Failed work is retried under the same grant, which is not a hand-off.
        if last.token != token {
            self.figures.hand_offs += 1;
            self.figures.drained += usize::from(last.drained);
        }
        let unowned = now.saturating_sub(last.stopped.unwrap_or(now));
        self.figures.longest_unowned = self.figures.longest_unowned.max(unowned);
    }

    /// Records that the store answered an ownership's claim, and that the work resumes from `place`.
    pub(crate) fn claimed(&mut self, OwnershipId(id): OwnershipId, place: usize) {
        let ownership = &mut self.ownerships[id];
        ownership.claimed = Some(place);
        let shard = &mut self.shards[ownership.shard];
        if place < shard.saved {
            self.violations.push(format!(
                "shard {}: {} was given place {place}, but {} had been saved",
                ownership.shard, ownership.member, shard.saved
            ));
        }
        // The position is higher than ours if an owner died before it saw the answer to a save.
        shard.saved = shard.saved.max(place);
    }

    /// Records that an ownership has folded one more event.
    pub(crate) fn folded(&mut self, OwnershipId(id): OwnershipId) {
        self.figures.folded += 1;
        self.ownerships[id].in_hand += 1;
    }

    /// Records that the store has accepted an ownership's events up to `place`.
    pub(crate) fn saved(&mut self, OwnershipId(id): OwnershipId, place: usize) {
        let ownership = &mut self.ownerships[id];
        let from = place - ownership.in_hand.min(place);
        ownership.in_hand = 0;
        let shard = &mut self.shards[ownership.shard];
        let later = shard.ownerships.iter().filter(|other| **other > id);
        let superseded = later
            .map(|other| self.ownerships[*other].claimed)
            .any(|claimed| claimed.is_some());
        let right = if superseded {
            // If the save was accepted before the later claim but answered after it, that claim saw
            // it.
            place <= shard.saved
        } else {
            from == shard.saved
        };
        if !right {
            let member = &self.ownerships[id].member;
            self.violations.push(format!(
                "shard {}: {member}'s events {from} to {place} were accepted when {} were saved",
                self.ownerships[id].shard, shard.saved
            ));
        }
        shard.saved = shard.saved.max(place);
    }

    /// Records the end of an ownership's work. `drained` means that it ended cleanly, on request.
    pub(crate) fn ended(&mut self, now: Duration, OwnershipId(id): OwnershipId, drained: bool) {
        let ownership = &mut self.ownerships[id];
        // An ownership that is dropped after draining has already ended.
        if !ownership.ended {
            ownership.ended = true;
            ownership.drained = drained;
            ownership.stopped.get_or_insert(now);
        }
    }

    /// Records that a member was frozen or killed, and does no work from now on.
    pub(crate) fn stopped(&mut self, now: Duration, member: &str) {
        for ownership in self.open_ownerships(member) {
            ownership.stopped.get_or_insert(now);
        }
    }

    /// Records that a member is about to be cut off from the store, frozen or killed, so its writes
    /// may arrive late.
    pub(crate) fn may_write_late(&mut self, member: &str) {
        for ownership in self.open_ownerships(member) {
            ownership.late_write = ownership.claimed.is_some();
        }
    }

    fn open_ownerships(&mut self, member: &str) -> impl Iterator<Item = &mut Ownership> {
        let open = move |ownership: &&mut Ownership| ownership.member == member && !ownership.ended;
        self.ownerships.iter_mut().filter(open)
    }

    /// Returns a member's current work.
    pub(crate) fn at_work(&self, member: &str) -> Hit {
        let works =
            |ownership: &&Ownership| ownership.member == member && ownership.stopped.is_none();
        let mut hit = Hit::default();
        for ownership in self.ownerships.iter().filter(works) {
            hit.shards += 1;
            hit.unsaved += ownership.in_hand;
        }
        hit
    }

    /// Returns each late write once, as soon as a later owner has claimed its shard.
    pub(crate) fn late_writes(&mut self) -> Vec<LateWrite> {
        let mut late_writes = Vec::new();
        for shard in &self.shards {
            let claimed = |id: &&usize| self.ownerships[**id].claimed.is_some();
            let newest = shard.ownerships.iter().rfind(claimed);
            let Some(fence) = newest.map(|id| self.ownerships[*id].token) else {
                continue;
            };
            for id in &shard.ownerships {
                let ownership = &mut self.ownerships[*id];
                if ownership.token < fence && std::mem::take(&mut ownership.late_write) {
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
    pub(crate) fn late_write_answered(&mut self, late_write: &LateWrite, refused: bool) {
        if refused {
            self.figures.refused += 1;
        } else {
            self.violations.push(format!(
                "shard {}: a late write of {} was not refused",
                late_write.shard, late_write.member
            ));
        }
    }

    /// Records a violation that was detected elsewhere.
    pub(crate) fn violated(&mut self, what: String) {
        self.violations.push(what);
    }

    /// The member that works on a shard, or is frozen in mid-work and not yet replaced.
    pub(crate) fn owner(&self, shard: usize) -> Option<&str> {
        let last = self.shards[shard].ownerships.last()?;
        let ownership = &self.ownerships[*last];
        (!ownership.ended).then_some(ownership.member.as_str())
    }

    /// How many events of a shard are saved.
    pub(crate) fn saved_of(&self, shard: usize) -> usize {
        self.shards[shard].saved
    }

    /// How many events of all shards are saved.
    pub(crate) fn saved_total(&self) -> usize {
        self.shards.iter().map(|shard| shard.saved).sum()
    }

    pub(crate) fn figures(&self) -> Figures {
        self.figures
    }

    pub(crate) fn violations(&self) -> &[String] {
        &self.violations
    }
}

/// A member's work at one moment.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Hit {
    /// Shards it was working on.
    pub(crate) shards: usize,
    /// Events it had folded and not saved.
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

    /// An observer of one shard, on which `a` has worked: it saved 10 events and folded 3 more.
    fn with_a(trusted: &Arc<AtomicBool>) -> (Observer, OwnershipId) {
        let mut observer = Observer::new(1);
        let trusted = trusted.clone();
        let asked = Trust::Asked(Box::new(move || trusted.load(Ordering::Relaxed)));
        let a = observer.begins(at(0), 0, "a", FencingToken::new(1), asked);
        observer.claimed(a, 0);
        (0..10).for_each(|_| observer.folded(a));
        observer.saved(a, 10);
        (0..3).for_each(|_| observer.folded(a));
        (observer, a)
    }

    fn begin_b(observer: &mut Observer, now: Duration) -> OwnershipId {
        let trust = Trust::Asked(Box::new(|| true));
        observer.begins(now, 0, "b", FencingToken::new(2), trust)
    }

    #[test]
    fn a_drained_shard_is_handed_off_without_a_word() {
        let trusted = Arc::new(AtomicBool::new(true));
        let (mut observer, a) = with_a(&trusted);
        observer.saved(a, 13);
        observer.ended(at(5), a, true);
        let b = begin_b(&mut observer, at(7));
        observer.claimed(b, 13);
        assert_eq!(observer.violations(), [""; 0]);
        let figures = observer.figures();
        assert_eq!((figures.hand_offs, figures.drained), (1, 1));
        assert_eq!(figures.longest_unowned, at(2));
    }

    #[test]
    fn a_successor_that_begins_while_the_predecessor_trusts_is_an_overlap() {
        let trusted = Arc::new(AtomicBool::new(true));
        let (mut observer, _) = with_a(&trusted);
        begin_b(&mut observer, at(5));
        assert_eq!(observer.figures().overlaps, 1);
        assert_eq!(
            observer.violations(),
            ["shard 0: b began while a still trusted"]
        );
    }

    /// An observer of one shard. `a` has reported trust until second 5, and `b` begins at second 7.
    fn with_a_of_another_process() -> (Observer, OwnershipId) {
        let mut observer = Observer::new(1);
        let a = observer.begins(at(0), 0, "a", FencingToken::new(1), Trust::Reported(at(5)));
        observer.claimed(a, 0);
        let b = Trust::Reported(at(20));
        observer.begins(at(7), 0, "b", FencingToken::new(2), b);
        (observer, a)
    }

    #[test]
    fn trust_that_is_reported_late_overlaps_with_an_owner_that_began_meanwhile() {
        let (mut observer, a) = with_a_of_another_process();
        observer.reported(a, at(6));
        assert_eq!(observer.figures().overlaps, 0);
        observer.reported(a, at(8));
        observer.reported(a, at(9));
        assert_eq!(
            observer.violations(),
            ["shard 0: b began while a still trusted"]
        );
        assert_eq!(observer.figures().overlaps, 1);
    }

    #[test]
    fn trust_counts_until_the_reported_second() {
        let (mut observer, _) = with_a_of_another_process();
        let begin = |observer: &mut Observer, second, token| {
            let trust = Trust::Reported(at(60));
            observer.begins(at(second), 0, "c", FencingToken::new(token), trust);
        };
        begin(&mut observer, 20, 3);
        assert_eq!(observer.figures().overlaps, 0);
        begin(&mut observer, 59, 4);
        assert_eq!(observer.figures().overlaps, 1);
    }

    #[test]
    fn a_frozen_member_whose_trust_has_ended_overlaps_with_nobody() {
        let trusted = Arc::new(AtomicBool::new(true));
        let (mut observer, _) = with_a(&trusted);
        let hit = observer.at_work("a");
        assert_eq!((hit.shards, hit.unsaved), (1, 3));
        observer.stopped(at(5), "a");
        assert_eq!(observer.at_work("a"), Hit::default());
        trusted.store(false, Ordering::Relaxed);
        begin_b(&mut observer, at(15));
        assert_eq!(observer.violations(), [""; 0]);
        assert_eq!(observer.figures().longest_unowned, at(10));
        assert_eq!(observer.figures().drained, 0);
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
        observer.late_write_answered(&late_writes[0], true);
        assert_eq!(
            (observer.figures().refused, observer.violations().len()),
            (1, 0)
        );
        observer.late_write_answered(&late_writes[0], false);
        assert_eq!(
            observer.violations(),
            ["shard 0: a late write of a was not refused"]
        );
    }

    #[test]
    fn work_begun_again_under_the_same_grant_is_no_hand_off() {
        let (mut observer, a) = with_a(&Arc::new(AtomicBool::new(true)));
        observer.ended(at(5), a, false);
        let again = observer.begins(at(6), 0, "a", FencingToken::new(1), Trust::Reported(at(9)));
        observer.claimed(again, 10);
        assert_eq!(observer.figures().hand_offs, 0);
        assert_eq!(observer.violations(), [""; 0]);
    }

    #[test]
    fn a_checkpoint_that_goes_back_is_a_violation() {
        let (mut observer, _) = with_a(&Arc::new(AtomicBool::new(false)));
        let b = begin_b(&mut observer, at(15));
        observer.claimed(b, 9);
        assert_eq!(
            observer.violations(),
            ["shard 0: b was given place 9, but 10 had been saved"]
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
            ["shard 0: a's events 10 to 13 were accepted when 10 were saved"]
        );
    }

    #[test]
    fn an_answer_that_comes_after_a_claim_that_saw_its_save_is_none() {
        let (mut observer, a) = with_a(&Arc::new(AtomicBool::new(false)));
        let b = begin_b(&mut observer, at(15));
        observer.claimed(b, 13);
        observer.saved(a, 13);
        assert_eq!(observer.violations(), [""; 0]);
        assert_eq!(observer.saved_total(), 13);
    }
}
