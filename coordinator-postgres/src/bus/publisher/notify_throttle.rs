//! Rate-limits notifications to log readers (U13).
//!
//! Every NOTIFY wakes all listening sessions, regardless of channel. In a busy fleet, sending a
//! notification for each message would cost more than storing the message, and a single wakeup is
//! enough for a reader to catch up. Each process therefore measures the incoming notification rate
//! and coalesces its own notifications when that rate is high. The first notification after an idle
//! period is never delayed.

use std::collections::BTreeSet;
use std::time::Duration;

use coordinator_backend_kit::Mutex;
use tokio::time::Instant;
use uuid::Uuid;

/// The target number of notifications per second across the fleet.
const TARGET_RATE: f64 = 200.0;
/// The period over which the rate is measured.
const PERIOD: Duration = Duration::from_millis(50);
/// The maximum notification delay. It is slightly shorter than the delay after which readers start
/// numbering rows themselves (U12).
const MAX_DELAY: Duration = Duration::from_millis(40);
/// The shortest delay that is worth setting a timer for.
const MIN_DELAY: Duration = Duration::from_millis(1);

#[derive(Debug, Default)]
pub(super) struct NotifyThrottle {
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    pending: BTreeSet<Uuid>,
    /// Whether a timer is set for the pending topics.
    has_timer: bool,
    last_notify: Option<Instant>,
    delay: Duration,
    period_start: Option<Instant>,
    received_before_period: u64,
    sent_in_period: u32,
}

/// When to send the pending notifications.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum NotifyTime {
    /// Notify these topics now. The set is empty if nothing is pending or a timer is already set.
    Now(BTreeSet<Uuid>),
    /// Call `schedule` again at this time.
    At(Instant),
}

impl NotifyThrottle {
    /// Adds topics with new rows and returns when to notify. `received` is the total number of
    /// notifications this process has received.
    pub(super) fn schedule(
        &self,
        now: Instant,
        received: u64,
        topics: BTreeSet<Uuid>,
    ) -> NotifyTime {
        let mut state = self.state.lock();
        state.pending.extend(topics);
        if state.pending.is_empty() {
            return NotifyTime::Now(BTreeSet::new());
        }
        state.adjust_delay(now, received);
        let next_allowed = state.last_notify.map_or(now, |last_notify| last_notify + state.delay);
        if now >= next_allowed {
            state.last_notify = Some(now);
            state.sent_in_period += 1;
            return NotifyTime::Now(std::mem::take(&mut state.pending));
        }
        if state.has_timer {
            return NotifyTime::Now(BTreeSet::new());
        }
        state.has_timer = true;
        NotifyTime::At(next_allowed)
    }

    /// Records that the timer for the pending topics has fired.
    pub(super) fn timer_fired(&self) {
        self.state.lock().has_timer = false;
    }
}

impl State {
    /// Increases the delay in proportion to the excess rate, or decreases it gradually.
    fn adjust_delay(&mut self, now: Instant, received: u64) {
        let duration = now - *self.period_start.get_or_insert(now);
        if duration < PERIOD {
            return;
        }
        #[expect(clippy::cast_precision_loss, reason = "an approximate rate is enough")]
        let load =
            (received - self.received_before_period) as f64 / duration.as_secs_f64() / TARGET_RATE;
        if load > 1.0 && self.sent_in_period > 0 {
            self.delay = (duration / self.sent_in_period).mul_f64(load).min(MAX_DELAY);
        } else if load < 0.5 {
            let was_idle = duration > PERIOD * 4 || self.delay < MIN_DELAY * 2;
            self.delay = if was_idle { Duration::ZERO } else { self.delay / 2 };
        }
        self.period_start = Some(now);
        self.received_before_period = received;
        self.sent_in_period = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STEP: Duration = Duration::from_micros(500);

    fn topic() -> BTreeSet<Uuid> {
        BTreeSet::from([Uuid::from_u128(7)])
    }

    /// Simulates a fleet in which each process stores a batch every `every` steps. Returns the
    /// number of notifications and the longest delay.
    fn fleet(size: usize, every: u32, duration: Duration) -> (u64, Duration) {
        let begin = Instant::now();
        let fleet: Vec<_> = (0..size).map(|_| NotifyThrottle::default()).collect();
        let mut timers: Vec<Option<Instant>> = vec![None; size];
        let mut waits: Vec<Option<Instant>> = vec![None; size];
        let (mut notifications, mut late, mut step) = (0, Duration::ZERO, 0);
        while STEP * step < duration {
            let now = begin + STEP * step;
            let received = notifications;
            for (index, throttle) in fleet.iter().enumerate() {
                let timer_is_due = timers[index].is_some_and(|at| at <= now);
                let stores = (step + u32::try_from(index).unwrap()).is_multiple_of(every);
                if timer_is_due {
                    timers[index] = None;
                    throttle.timer_fired();
                }
                if !timer_is_due && !stores {
                    continue;
                }
                if stores {
                    waits[index].get_or_insert(now);
                }
                let topics = if stores { topic() } else { BTreeSet::new() };
                match throttle.schedule(now, received, topics) {
                    NotifyTime::At(at) => timers[index] = Some(at),
                    NotifyTime::Now(topics) if topics.is_empty() => {}
                    NotifyTime::Now(_) => {
                        notifications += 1;
                        let waiting_since = waits[index].take().unwrap_or(now);
                        late = late.max(now - waiting_since);
                    }
                }
            }
            step += 1;
        }
        (notifications, late)
    }

    #[test]
    fn a_quiet_fleet_notifies_immediately() {
        // Each process stores a batch every 10 ms in the first fleet, and every 20 ms in the
        // second.
        let (notifications, late) = fleet(1, 20, Duration::from_secs(2));
        assert_eq!((notifications, late), (200, Duration::ZERO));
        let (notifications, late) = fleet(3, 40, Duration::from_secs(2));
        assert_eq!((notifications, late), (300, Duration::ZERO));
    }

    #[test]
    fn a_busy_fleet_coalesces_notifications_with_bounded_delay() {
        for size in [1, 4, 16] {
            let (notifications, late) = fleet(size, 1, Duration::from_secs(2));
            // Nothing is throttled until the first rate measurement.
            let at_first = 101 * size as u64;
            let then = notifications - at_first;
            // Expect the target rate, unless `MAX_DELAY` forces a higher one.
            let wanted = (2 * 200).max(2 * 25 * size as u64);
            assert!((wanted / 2..wanted * 5 / 4).contains(&then), "{size}: {at_first} and {then}");
            assert!(late <= MAX_DELAY + STEP, "{size}: {late:?}");
        }
    }

    #[test]
    fn the_first_notification_after_an_idle_period_is_immediate() {
        let (throttle, begin) = (NotifyThrottle::default(), Instant::now());
        let mut received = 0;
        for step in 0..1_000 {
            received += u64::from(
                matches!(throttle.schedule(begin + STEP * step, received * 8, topic()), NotifyTime::Now(sent) if !sent.is_empty()),
            );
        }
        let rest = begin + Duration::from_secs(10);
        throttle.timer_fired();
        assert_eq!(throttle.schedule(rest, received * 8, topic()), NotifyTime::Now(topic()));
        let next = rest + STEP;
        assert_eq!(throttle.schedule(next, received * 8, topic()), NotifyTime::Now(topic()));
    }
}
