//! Decides when to poll the log, and for which feeds (U13, P31).
//!
//! A *sweep* covers every idle feed. Between sweeps, polls only cover the urgent feeds, so that quiet
//! topics don't slow down a busy one.

use std::time::Duration;

use tokio::time::Instant;

use crate::polling::poll_delay;

/// How often a process with few topics sweeps.
pub(in crate::bus::log) const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The longest delay while an open transaction holds back rows.
pub(in crate::bus::log) const HELD_BACK_DELAY: Duration = Duration::from_millis(250);
/// The shortest delay without a listener.
const SHORTEST_POOLED_DELAY: Duration = Duration::from_millis(100);
/// The least time between polls, for each topic that they cover. It is about 50 times what a topic
/// costs the server, which keeps polling near 2% of a core.
const DELAY_PER_TOPIC: Duration = Duration::from_micros(200);

/// How much a feed depends on polling.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::bus::log) enum Urgency {
    /// Polling only backs up notifications.
    Backup,
    /// There is no listener. `active_at` is when the feed started, or last read a row.
    Unnotified { active_at: Instant },
    /// The feed has rows that wait for an older transaction, whose end sends no notification.
    HeldBack,
}

impl Urgency {
    /// Returns the delay that the feed wants after a poll, if it can't wait for the next sweep.
    fn delay_after(self, polled_at: Instant) -> Option<Duration> {
        match self {
            Self::Backup => None,
            Self::Unnotified { active_at } => {
                Some(poll_delay(polled_at.duration_since(active_at), SHORTEST_POOLED_DELAY))
                    .filter(|delay| *delay < POLL_INTERVAL)
            }
            Self::HeldBack => Some(HELD_BACK_DELAY),
        }
    }
}

/// When the last poll and the last sweep began. Its methods take each idle feed's urgency and number
/// of topics.
#[derive(Debug)]
pub(super) struct Pace {
    polled_at: Instant,
    swept_at: Instant,
}

impl Pace {
    pub(super) fn starting_at(now: Instant) -> Self {
        Self { polled_at: now, swept_at: now }
    }

    pub(super) fn next_poll(&self, feeds: impl Iterator<Item = (Urgency, usize)>) -> Instant {
        let demand = Demand::of(feeds, self.polled_at);
        let sweep = self.next_sweep(&demand);
        let urgent = |delay| self.polled_at + limited(delay, demand.urgent_topics);
        demand.delay.map(urgent).map_or(sweep, |urgent| urgent.min(sweep))
    }

    /// Records that a poll begins, and returns a test for the feeds that it covers.
    pub(super) fn begin_poll<I: Iterator<Item = (Urgency, usize)>>(
        &mut self,
        feeds: I,
        now: Instant,
    ) -> impl Fn(Urgency) -> bool + use<I> {
        let previous = std::mem::replace(&mut self.polled_at, now);
        let demand = Demand::of(feeds, previous);
        // If most topics are urgent, a separate sweep would nearly double the cost.
        let is_sweep = now >= self.next_sweep(&demand) || demand.urgent_topics * 2 >= demand.topics;
        if is_sweep {
            self.swept_at = now;
        }
        move |urgency| is_sweep || urgency.delay_after(previous).is_some()
    }

    fn next_sweep(&self, demand: &Demand) -> Instant {
        self.swept_at + limited(POLL_INTERVAL, demand.topics)
    }
}

/// What the idle feeds need from the next poll.
#[derive(Debug, Default)]
struct Demand {
    topics: usize,
    urgent_topics: usize,
    /// The shortest delay that an urgent feed wants.
    delay: Option<Duration>,
}

impl Demand {
    fn of(feeds: impl Iterator<Item = (Urgency, usize)>, polled_at: Instant) -> Self {
        let mut demand = Self::default();
        for (urgency, topics) in feeds {
            demand.topics += topics;
            if let Some(delay) = urgency.delay_after(polled_at) {
                demand.urgent_topics += topics;
                demand.delay = Some(demand.delay.map_or(delay, |shortest| shortest.min(delay)));
            }
        }
        demand
    }
}

/// Lengthens a delay as far as the cost of polling `topics` requires.
fn limited(delay: Duration, topics: usize) -> Duration {
    delay.max(DELAY_PER_TOPIC * u32::try_from(topics).unwrap_or(u32::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns how many polls cover each feed during `seconds`.
    fn polls(start: Instant, feeds: &[(Urgency, usize)], seconds: u64) -> Vec<u32> {
        let mut pace = Pace::starting_at(start);
        let mut counts = vec![0; feeds.len()];
        loop {
            let now = pace.next_poll(feeds.iter().copied());
            if now > start + Duration::from_secs(seconds) {
                return counts;
            }
            let is_included = pace.begin_poll(feeds.iter().copied(), now);
            for (count, (urgency, _)) in counts.iter_mut().zip(feeds) {
                *count += u32::from(is_included(*urgency));
            }
        }
    }

    /// U13.
    #[test]
    fn sweeps_slow_down_as_topics_grow() {
        for (topics, expected) in [(1, 20), (5_000, 20), (10_000, 10), (100_000, 1)] {
            assert_eq!(polls(Instant::now(), &[(Urgency::Backup, topics)], 20), [expected]);
        }
    }

    /// P31.
    #[test]
    fn quiet_topics_do_not_slow_down_an_urgent_one() {
        let start = Instant::now();
        let feeds = [(Urgency::Backup, 9_999), (Urgency::HeldBack, 1)];
        assert_eq!(polls(start, &feeds, 4), [2, 16]);
        let active = (Urgency::Unnotified { active_at: start }, 1);
        assert_eq!(polls(start, &[active], 1), [9]);
        assert_eq!(polls(start, &[(Urgency::Backup, 10_000), active], 1), [0, 9]);
    }

    /// P31.
    #[test]
    fn many_urgent_topics_are_polled_no_faster_than_a_sweep() {
        let start = Instant::now();
        for urgency in [Urgency::HeldBack, Urgency::Unnotified { active_at: start }] {
            assert_eq!(polls(start, &[(urgency, 10_000)], 20), [10]);
        }
    }
}
