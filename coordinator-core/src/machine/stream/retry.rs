//! Decides when a failed batch is sent again, and for how long (rule U2).

use std::time::Duration;

use crate::backoff::Backoff;
use crate::errors::ErrorKind;
use crate::time::Moment;

/// How long after its first attempt a batch is sent again, always under the same sequences, and
/// before any newer message.
pub const RETRY_FOR: Duration = Duration::from_secs(5);

/// For each so many bytes, a batch gets another second, because a busy network may not carry it
/// sooner. The first attempt may use half of the time.
const BYTES_A_SECOND: usize = 4 * 1024 * 1024;

const BACKOFF: Backoff = Backoff::new(Duration::from_millis(20), Duration::from_secs(1));

/// The step that follows a failed attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum After {
    /// Send the same frames again, at this moment.
    Again(Moment),
    /// Send the same frames again, one by one: one of them was refused, and the others must still
    /// be sent.
    Split,
    /// The time is up. No frame was sent.
    Unavailable,
    /// The time is up. Some frames may have been sent, so a beacon must follow.
    Indeterminate,
    /// Refused for good.
    Rejected,
}

/// The state of the attempts to send one batch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Retry {
    deadline: Moment,
    frames: usize,
    backoff: Backoff,
    doubt: Doubt,
}

/// The frames that earlier attempts may have sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Doubt {
    /// None.
    Nothing,
    /// Those before a frame that was refused or not accepted.
    Prefix,
    /// Any.
    Anything,
}

impl Retry {
    /// The state of a batch with so many frames that is sent for the first time now.
    pub fn new(now: Moment, frames: usize) -> Self {
        Self {
            deadline: now + RETRY_FOR,
            frames,
            backoff: BACKOFF,
            doubt: Doubt::Nothing,
        }
    }

    /// Adds the time that a batch of so many bytes may take.
    pub fn with_bytes(mut self, bytes: usize) -> Self {
        let large = u64::try_from(bytes / BYTES_A_SECOND).unwrap_or(u64::MAX);
        self.deadline = self.deadline + Duration::from_secs(large);
        self
    }

    /// The state for a single frame of this batch, with the same deadline and the same earlier
    /// attempts.
    pub fn split(&self) -> Self {
        Self {
            frames: 1,
            ..self.clone()
        }
    }

    /// When the last attempt must have been answered.
    pub fn deadline(&self) -> Moment {
        self.deadline
    }

    /// Handles a failed attempt. `random` spreads the attempts of many processes.
    pub fn failed(&mut self, now: Moment, kind: ErrorKind, random: u64) -> After {
        if kind == ErrorKind::Indeterminate {
            self.doubt = Doubt::Anything;
        } else if self.frames > 1 {
            // A backend may have sent the first frames of a batch before it failed. Only for a
            // single frame do the other errors mean that nothing was sent.
            self.doubt = self.doubt.max(Doubt::Prefix);
        }
        if kind == ErrorKind::Rejected {
            return match self.doubt {
                _ if self.frames > 1 => After::Split,
                // The frame was refused alone, so it was not among those that may have been sent.
                Doubt::Nothing | Doubt::Prefix => After::Rejected,
                Doubt::Anything => After::Indeterminate,
            };
        }
        let at = now + self.next_pause(random);
        match self.doubt {
            _ if at < self.deadline => After::Again(at),
            Doubt::Nothing => After::Unavailable,
            Doubt::Prefix | Doubt::Anything => After::Indeterminate,
        }
    }

    /// A random pause between half the present one and all of it. The next one is twice as long.
    fn next_pause(&mut self, random: u64) -> Duration {
        let half = self.backoff.next_without_jitter() / 2;
        let spread = u64::try_from(half.as_nanos()).unwrap_or(u64::MAX).max(1);
        half + Duration::from_nanos(random % spread)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ms: u64) -> Moment {
        Moment::ZERO + Duration::from_millis(ms)
    }

    /// U2.
    #[test]
    fn an_unknown_outcome_is_retried_for_five_seconds_and_then_stays_unknown() {
        let mut retry = Retry::new(at(0), 3);
        let mut now = at(0);
        let last = loop {
            match retry.failed(now, ErrorKind::Indeterminate, u64::MAX) {
                After::Again(next) => {
                    assert!(next > now && next < at(5_000));
                    now = next;
                }
                end => break end,
            }
        };
        assert_eq!(last, After::Indeterminate);
        assert!(now >= at(3_900), "gave up at {now:?}");
    }

    #[test]
    fn only_a_single_frame_that_never_left_is_known_to_be_nowhere() {
        let end = at(5_000);
        let unavailable = |frames| Retry::new(at(0), frames).failed(end, ErrorKind::Unavailable, 0);
        assert_eq!(unavailable(1), After::Unavailable);
        assert_eq!(unavailable(2), After::Indeterminate);
        let mut doubted = Retry::new(at(0), 1);
        assert!(matches!(
            doubted.failed(at(0), ErrorKind::Indeterminate, 0),
            After::Again(_)
        ));
        assert_eq!(
            doubted.failed(end, ErrorKind::Unavailable, 0),
            After::Indeterminate
        );
    }

    /// B13: one refused frame is found by sending each alone.
    #[test]
    fn a_refused_batch_is_split_and_a_refused_frame_is_refused_at_once() {
        let mut batch = Retry::new(at(0), 2);
        assert_eq!(batch.failed(at(1), ErrorKind::Rejected, 0), After::Split);
        let rejected = batch.split().failed(at(2), ErrorKind::Rejected, 0);
        assert_eq!(rejected, After::Rejected);
        // The frame next to it may have been sent with the first attempt.
        let neighbour = batch.split().failed(at(5_000), ErrorKind::Unavailable, 0);
        assert_eq!(neighbour, After::Indeterminate);
        let mut single = Retry::new(at(0), 1);
        assert_eq!(
            single.failed(at(1), ErrorKind::Rejected, 0),
            After::Rejected
        );
    }
}
