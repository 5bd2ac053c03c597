//! Decides when a member competes for a spread schedule's lease (J6). The standby performs the I/O.

use std::time::Duration;

use jiff::Timestamp;

use super::plan::later;
use super::slots::Frequency;

/// What this member would do if it held the lease now.
#[derive(Clone, Copy)]
pub(super) enum Work {
    StartRun,
    UpdateRecord,
    /// There is work, but it is left to a live member that has a different expression (J5).
    LeftToRival,
    /// A run's fate depends on outage reports that may still arrive (J11).
    AwaitReports,
    /// Nothing is due, although it may be worth holding the lease ahead of the next run.
    Nothing(Option<EarlyStart>),
}

/// When to acquire the lease ahead of a run, and which kind of slot that takes.
#[derive(Clone, Copy)]
pub(super) struct EarlyStart {
    pub(super) at: Timestamp,
    pub(super) frequency: Frequency,
}

/// Whether this member can hold one more lease ahead of a run.
#[derive(Clone, Copy)]
pub(super) enum Capacity {
    Available,
    NoSlot,
    /// The store is slow, so renewing more leases could cost the runs in progress theirs.
    Overloaded,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    /// Acquire the lease for work that is due.
    Compete,
    /// Acquire the lease ahead of the next run.
    HoldEarly,
    /// Leave the lease alone for now, and check again soon.
    Postpone,
    /// Wait for the deadline, or for a slot once the next run is near.
    Wait,
}

/// Why a member didn't get the lease.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Refusal {
    Held,
    Unavailable,
}

pub(super) struct Intervals {
    pub(super) poll: Duration,
    pub(super) retry: Duration,
    pub(super) ttl: Duration,
}

/// When to read the record again, unless the schedule changes first.
pub(super) struct Wakeup {
    pub(super) deadline: Option<Timestamp>,
    pub(super) early: Option<EarlyStart>,
}

/// What a member concluded from reading the schedule's record once.
pub(super) struct Outlook {
    pub(super) now: Timestamp,
    pub(super) work: Work,
    /// When more work will be due.
    pub(super) deadline: Option<Timestamp>,
    pub(super) capacity: Capacity,
    /// Whether a former owner could still overwrite the record (J5).
    pub(super) is_contested: bool,
}

impl Outlook {
    pub(super) fn next_step(&self) -> Step {
        match self.work {
            Work::StartRun | Work::UpdateRecord => Step::Compete,
            Work::LeftToRival | Work::AwaitReports => Step::Postpone,
            Work::Nothing(Some(early)) if early.at <= self.now => match self.capacity {
                Capacity::Available => Step::HoldEarly,
                Capacity::Overloaded => Step::Postpone,
                Capacity::NoSlot => Step::Wait,
            },
            Work::Nothing(_) => Step::Wait,
        }
    }

    /// Plans the wait after a step that didn't win the lease. `refusal` is `None` if it didn't try.
    pub(super) fn wakeup(&self, refusal: Option<Refusal>, intervals: &Intervals) -> Wakeup {
        let recheck_at = later(self.now, self.recheck_delay(refusal, intervals));
        let capped_deadline = Some(self.deadline.map_or(recheck_at, |at| at.min(recheck_at)));
        let Work::Nothing(early) = self.work else {
            return Wakeup { deadline: capped_deadline, early: None };
        };
        Wakeup {
            deadline: if self.is_contested { capped_deadline } else { self.deadline },
            early: match self.next_step() {
                Step::Wait => early,
                _ => early.map(|early| EarlyStart { at: recheck_at, ..early }),
            },
        }
    }

    fn recheck_delay(&self, refusal: Option<Refusal>, intervals: &Intervals) -> Duration {
        match (self.work, refusal, self.deadline) {
            (Work::StartRun, Some(Refusal::Unavailable), _) => intervals.retry,
            // Check a few times during a long jitter, in case the holder is redeployed.
            (Work::Nothing(_), Some(Refusal::Held), Some(start)) => {
                (start.duration_since(self.now).unsigned_abs() / 2).max(intervals.ttl)
            }
            _ => intervals.poll,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn second(second: i64) -> Timestamp {
        Timestamp::from_second(second).unwrap()
    }

    fn idle(early_at: i64) -> Work {
        let (at, frequency) = (second(early_at), Frequency::Frequent);
        Work::Nothing(Some(EarlyStart { at, frequency }))
    }

    fn outlook(work: Work, capacity: Capacity) -> Outlook {
        Outlook { now: second(0), work, deadline: Some(second(100)), capacity, is_contested: false }
    }

    fn wakeup(outlook: &Outlook, refusal: Option<Refusal>) -> (i64, Option<i64>) {
        let [retry, poll, ttl] = [1, 3, 10].map(Duration::from_secs);
        let wakeup = outlook.wakeup(refusal, &Intervals { poll, retry, ttl });
        let early = wakeup.early.map(|it| it.at.as_second());
        (wakeup.deadline.unwrap().as_second(), early)
    }

    /// J6.
    #[test]
    fn capacity_limits_early_holds_but_not_due_work() {
        for (work, capacity, step) in [
            (Work::StartRun, Capacity::Overloaded, Step::Compete),
            (Work::UpdateRecord, Capacity::NoSlot, Step::Compete),
            (Work::LeftToRival, Capacity::Available, Step::Postpone),
            (idle(0), Capacity::Available, Step::HoldEarly),
            (idle(0), Capacity::Overloaded, Step::Postpone),
            (idle(0), Capacity::NoSlot, Step::Wait),
            (idle(1), Capacity::Available, Step::Wait),
        ] {
            assert_eq!(outlook(work, capacity).next_step(), step);
        }
    }

    #[test]
    fn a_member_without_the_lease_checks_again() {
        for (work, refusal, expected) in [
            (Work::StartRun, Some(Refusal::Unavailable), (1, None)),
            (Work::StartRun, Some(Refusal::Held), (3, None)),
            (Work::LeftToRival, None, (3, None)),
            (idle(0), Some(Refusal::Held), (100, Some(50))),
            (idle(0), Some(Refusal::Unavailable), (100, Some(3))),
            (idle(90), None, (100, Some(90))),
        ] {
            let outlook = outlook(work, Capacity::Available);
            assert_eq!(wakeup(&outlook, refusal), expected);
        }
    }

    /// J5.
    #[test]
    fn a_contested_record_is_polled_while_nothing_is_due() {
        let mut outlook = outlook(Work::Nothing(None), Capacity::NoSlot);
        assert_eq!(wakeup(&outlook, None), (100, None));
        outlook.is_contested = true;
        assert_eq!(wakeup(&outlook, None), (3, None));
    }
}
