//! Decides when each subject is polled, and whom to wake afterward (P31).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use coordinator_backend_kit::{NotificationWaiter, Waiters};
use tokio::time::Instant;
use uuid::Uuid;

use crate::polling::{LONGEST_DELAY, SHORTEST_DELAY, poll_delay};

/// The shortest delay for groups and assignments, which every member polls.
const SHORTEST_GROUP_DELAY: Duration = Duration::from_millis(50);
/// Lengthens that delay in a large group, which thus sends about 500 polls a second at most, until
/// its members are at the idle rate.
const DELAY_PER_MEMBER: Duration = Duration::from_millis(2);
/// How long to remember a subject without waiters. Callers restart their waits every few seconds,
/// which must not make an idle subject young again.
const REMEMBER_FOR: Duration = Duration::from_secs(30);

/// Something that a task can wait for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Subject {
    /// A lease is granted, released or expires.
    Lease(Uuid),
    /// A queued claim may be able to acquire its lease.
    Turn { lease: Uuid, instance: Uuid, attempt: i64 },
    /// A group's members or reports change.
    Group(Uuid),
    /// A keyspace's assignment changes.
    Assignment { group: Uuid, keyspace: Uuid },
}

impl Subject {
    /// Returns the ID of the subject's row.
    pub(crate) fn id(self) -> Uuid {
        match self {
            Self::Turn { lease: id, .. }
            | Self::Lease(id)
            | Self::Group(id)
            | Self::Assignment { keyspace: id, .. } => id,
        }
    }

    /// Returns the group whose members all poll this subject, if any.
    fn group(self) -> Option<Uuid> {
        match self {
            Self::Group(group) | Self::Assignment { group, .. } => Some(group),
            Self::Lease(_) | Self::Turn { .. } => None,
        }
    }

    /// Returns the queued claim, or values that match no claim.
    pub(super) fn claim(self) -> QueuedClaim {
        match self {
            Self::Turn { instance, attempt, .. } => QueuedClaim { instance, attempt },
            Self::Lease(_) | Self::Group(_) | Self::Assignment { .. } => {
                QueuedClaim { instance: Uuid::nil(), attempt: 0 }
            }
        }
    }
}

/// Identifies a claim in a lease's queue.
pub(super) struct QueuedClaim {
    pub(super) instance: Uuid,
    pub(super) attempt: i64,
}

/// A subject's state in the store. The default means that it has no row.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Reading {
    /// Differs after every change: a group's two versions, an assignment's epoch, or a lease's
    /// token and whether that grant has ended.
    pub(super) version: (i64, i64),
    pub(super) waiters_ahead: u32,
    /// Whether the lease is free or reserved for the claim.
    pub(super) is_turn: bool,
}

#[derive(Debug)]
struct Watch {
    reading: Option<Reading>,
    /// When the watch began, or last saw a change.
    changed_at: Instant,
    polled_at: Instant,
}

/// What determines how often a group and its assignments are polled.
#[derive(Debug)]
struct GroupPace {
    members: u32,
    /// The last change to the group or one of its assignments. A handoff alternates between the two,
    /// so either one announces a change to the other.
    changed_at: Option<Instant>,
    updated_at: Instant,
}

/// A subject's next poll, which is due `delay` after the `previous` one.
struct ScheduledPoll {
    subject: Subject,
    previous: Instant,
    delay: Duration,
}

/// The subjects that the process is waiting for, or recently was.
#[derive(Debug, Default)]
pub(super) struct Watches {
    waiters: Waiters<Subject>,
    by_subject: BTreeMap<Subject, Watch>,
    groups: BTreeMap<Uuid, GroupPace>,
}

impl Watches {
    pub(super) fn add(&mut self, subject: Subject, now: Instant) -> NotificationWaiter {
        self.by_subject.entry(subject).or_insert(Watch {
            reading: None,
            changed_at: now,
            polled_at: now,
        });
        self.waiters.add(subject)
    }

    pub(super) fn set_group_size(&mut self, group: Uuid, members: usize, now: Instant) {
        self.pace_mut(group, now).members = u32::try_from(members).unwrap_or(u32::MAX);
    }

    /// Returns when the first subject is due, or `None` if there are no waiters.
    pub(super) fn next_poll(&mut self) -> Option<Instant> {
        let awaited = self.awaited();
        self.schedule(&awaited).map(|poll| poll.previous + poll.delay).min()
    }

    /// Returns the subjects to poll now. If any is due, this includes those that are half due, so
    /// that idle subjects end up sharing a statement.
    pub(super) fn due(&mut self, now: Instant) -> Vec<Subject> {
        let awaited = self.awaited();
        self.by_subject.retain(|subject, watch| {
            let may_resume = !matches!(subject, Subject::Turn { .. });
            awaited.contains(subject) || (may_resume && now < watch.polled_at + REMEMBER_FOR)
        });
        let is_any_due = self.schedule(&awaited).any(|poll| poll.previous + poll.delay <= now);
        if !is_any_due {
            return Vec::new();
        }
        self.schedule(&awaited)
            .filter(|poll| poll.previous + poll.delay / 2 <= now)
            .map(|poll| poll.subject)
            .collect()
    }

    /// Records a poll's readings, and wakes waiters. A subject's first reading also wakes them,
    /// because it may differ from what they have read themselves.
    pub(super) fn polled(&mut self, subjects: &[Subject], readings: &[Reading], now: Instant) {
        for (subject, reading) in subjects.iter().zip(readings) {
            let Some(watch) = self.by_subject.get_mut(subject) else {
                continue;
            };
            let previous = watch.reading.replace(*reading);
            let is_new = previous.is_none_or(|previous| previous.version != reading.version);
            watch.polled_at = now;
            if is_new && previous.is_some() {
                watch.changed_at = now;
                if let Some(group) = subject.group() {
                    self.pace_mut(group, now).changed_at = Some(now);
                }
            }
            let wakes = match subject {
                Subject::Turn { .. } => {
                    let was_turn = previous.is_some_and(|previous| previous.is_turn);
                    reading.is_turn && (is_new || !was_turn)
                }
                Subject::Lease(_) | Subject::Group(_) | Subject::Assignment { .. } => is_new,
            };
            if wakes {
                self.waiters.notify(subject, None);
            }
        }
    }

    /// Records a poll that failed.
    pub(super) fn failed(&mut self, subjects: &[Subject], now: Instant) {
        for subject in subjects {
            if let Some(watch) = self.by_subject.get_mut(subject) {
                watch.polled_at = now;
            }
        }
    }

    /// Returns a group's pace, adding it if necessary. Adding one forgets the groups that are no
    /// longer in use.
    fn pace_mut(&mut self, group: Uuid, now: Instant) -> &mut GroupPace {
        if !self.groups.contains_key(&group) {
            self.groups.retain(|group, pace| {
                let is_watched = self.by_subject.contains_key(&Subject::Group(*group));
                is_watched || now < pace.updated_at + REMEMBER_FOR
            });
        }
        self.groups.entry(group).and_modify(|pace| pace.updated_at = now).or_insert(GroupPace {
            members: 0,
            changed_at: None,
            updated_at: now,
        })
    }

    fn awaited(&mut self) -> BTreeSet<Subject> {
        self.waiters.topics().copied().collect()
    }

    /// Returns the next poll of each subject.
    fn schedule(&self, subjects: &BTreeSet<Subject>) -> impl Iterator<Item = ScheduledPoll> {
        subjects.iter().filter_map(|subject| {
            let watch = self.by_subject.get(subject)?;
            Some(ScheduledPoll {
                subject: *subject,
                previous: watch.polled_at,
                delay: self.delay(*subject, watch),
            })
        })
    }

    fn delay(&self, subject: Subject, watch: &Watch) -> Duration {
        let quiet_for = watch.polled_at.duration_since(watch.changed_at);
        match subject {
            Subject::Lease(_) => poll_delay(quiet_for, SHORTEST_DELAY),
            // Only the front of a long queue needs to be quick.
            Subject::Turn { .. } => {
                let ahead = watch.reading.map_or(0, |reading| reading.waiters_ahead);
                (poll_delay(quiet_for, SHORTEST_DELAY) * (ahead + 1)).min(LONGEST_DELAY)
            }
            Subject::Group(group) | Subject::Assignment { group, .. } => {
                let Some(pace) = self.groups.get(&group) else {
                    return poll_delay(quiet_for, SHORTEST_GROUP_DELAY);
                };
                let quiet_for = pace.changed_at.map_or(quiet_for, |changed_at| {
                    quiet_for.min(watch.polled_at.duration_since(changed_at))
                });
                let shortest = SHORTEST_GROUP_DELAY.max(DELAY_PER_MEMBER * pace.members);
                poll_delay(quiet_for, shortest)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    const GROUP: Subject = Subject::Group(Uuid::nil());
    const ASSIGNMENT: Subject = Subject::Assignment { group: Uuid::nil(), keyspace: Uuid::nil() };
    const LEASE: Subject = Subject::Lease(Uuid::nil());
    const TURN: Subject = Subject::Turn { lease: Uuid::nil(), instance: Uuid::nil(), attempt: 1 };
    const MINUTE: Duration = Duration::from_mins(1);

    /// Runs polls that find no change until `end`, and returns how many there were.
    fn poll_until(watches: &mut Watches, end: Instant) -> usize {
        let mut polls = 0;
        while let Some(now) = watches.next_poll().filter(|at| *at <= end) {
            let due = watches.due(now);
            watches.polled(&due, &vec![Reading::default(); due.len()], now);
            polls += 1;
        }
        polls
    }

    fn version(number: i64) -> Reading {
        Reading { version: (number, 0), ..Reading::default() }
    }

    fn delay_of(watches: &Watches, subject: Subject) -> Duration {
        watches.delay(subject, &watches.by_subject[&subject])
    }

    /// P31.
    #[test]
    fn idle_subjects_share_one_poll_a_second_even_if_their_waits_restart() {
        let start = Instant::now();
        let mut watches = Watches::default();
        let _turn = watches.add(TURN, start);
        let _group = watches.add(GROUP, start + Duration::from_millis(300));
        let lease = watches.add(LEASE, start + Duration::from_millis(700));
        poll_until(&mut watches, start + MINUTE);
        drop(lease);
        assert_eq!(poll_until(&mut watches, start + MINUTE + LONGEST_DELAY), 1);
        let _lease = watches.add(LEASE, start + MINUTE + LONGEST_DELAY);
        assert_eq!(delay_of(&watches, LEASE), LONGEST_DELAY);
        poll_until(&mut watches, start + MINUTE * 2);
        assert_eq!(poll_until(&mut watches, start + MINUTE * 3), 60);
    }

    #[test]
    fn nothing_is_polled_without_waiters() {
        let start = Instant::now();
        let mut watches = Watches::default();
        drop(watches.add(GROUP, start));
        assert_eq!(watches.next_poll(), None);
        assert_eq!(watches.due(start + MINUTE), []);
        assert!(watches.by_subject.is_empty());
    }

    /// P31.
    #[test]
    fn a_group_change_speeds_up_assignments_unless_the_group_is_large() {
        let start = Instant::now();
        let mut watches = Watches::default();
        let _waiters = [GROUP, ASSIGNMENT, LEASE].map(|subject| watches.add(subject, start));
        poll_until(&mut watches, start + MINUTE);
        watches.polled(&[GROUP], &[version(1)], start + MINUTE);
        assert_eq!(delay_of(&watches, ASSIGNMENT), SHORTEST_GROUP_DELAY);
        assert_eq!(delay_of(&watches, LEASE), LONGEST_DELAY);
        watches.set_group_size(GROUP.id(), 1_000, start + MINUTE);
        assert_eq!(delay_of(&watches, ASSIGNMENT), LONGEST_DELAY);
    }

    /// P31.
    #[test]
    fn a_groups_size_and_changes_do_not_affect_another_group() {
        let start = Instant::now();
        let small = Subject::Group(Uuid::max());
        let mut watches = Watches::default();
        watches.set_group_size(GROUP.id(), 100, start);
        let _waiters = [GROUP, ASSIGNMENT, small].map(|subject| watches.add(subject, start));
        let now = start + MINUTE;
        poll_until(&mut watches, now);

        watches.set_group_size(small.id(), 2, now);
        watches.polled(&[small], &[version(1)], now);
        assert_eq!(delay_of(&watches, small), SHORTEST_GROUP_DELAY);
        assert_eq!(delay_of(&watches, ASSIGNMENT), LONGEST_DELAY);

        watches.polled(&[GROUP], &[version(1)], now);
        assert_eq!(delay_of(&watches, ASSIGNMENT), DELAY_PER_MEMBER * 100);
    }

    #[test]
    fn groups_that_are_neither_watched_nor_read_are_forgotten() {
        let start = Instant::now();
        let [unused, read_again, new] = [1, 2, 3].map(Uuid::from_u128);
        let mut watches = Watches::default();
        watches.set_group_size(unused, 1, start);
        watches.set_group_size(read_again, 1, start);
        watches.set_group_size(read_again, 1, start + MINUTE);
        watches.set_group_size(new, 1, start + MINUTE);
        assert!(watches.groups.keys().eq(&[read_again, new]));
    }

    /// P31.
    #[test]
    fn an_old_waiter_speeds_up_as_it_nears_the_front_and_wakes_once_for_its_turn() {
        let start = Instant::now();
        let mut watches = Watches::default();
        let mut waiter = watches.add(TURN, start);
        let now = start + MINUTE;
        poll_until(&mut watches, now);
        for (token, waiters_ahead, delay) in [(1, 100, LONGEST_DELAY), (2, 0, SHORTEST_DELAY)] {
            let reading = Reading { waiters_ahead, ..version(token) };
            watches.polled(&[TURN], &[reading], now);
            assert_eq!(delay_of(&watches, TURN), delay);
            assert!(waiter.notified().now_or_never().is_none());
        }
        let turn = Reading { is_turn: true, ..version(2) };
        for wakes in [true, false] {
            watches.polled(&[TURN], &[turn], now);
            assert_eq!(waiter.notified().now_or_never().is_some(), wakes);
        }
    }
}
