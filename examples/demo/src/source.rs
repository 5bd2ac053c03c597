//! The event log that workers read. It is partitioned by shard and releases events over time.

use std::time::Duration;

use tokio::time::{Instant, sleep_until};

use crate::input::Event;

/// The maximum batch size, which bounds how many events a shard reprocesses after a crash.
const BATCH: usize = 16;

/// All events, partitioned by shard and released at a constant rate.
#[derive(Debug)]
pub(crate) struct Source {
    began: Instant,
    /// The time at which each event becomes available, in event order.
    times: Vec<Duration>,
    shards: Vec<Vec<Timed>>,
}

/// An event and its release time, relative to the start of the run.
#[derive(Debug)]
pub(crate) struct Timed {
    pub(crate) event: Event,
    after: Duration,
}

impl Source {
    /// Spreads the events evenly over `duration`, in sequence order.
    pub(crate) fn new(began: Instant, duration: Duration, shards: Vec<Vec<Event>>) -> Self {
        let mut order: Vec<u64> = shards.iter().flatten().map(|event| event.seq).collect();
        order.sort_unstable();
        let total = order.len().max(1);
        // An `f64` has enough precision for any index, and for a few minutes in nanoseconds.
        #[expect(clippy::cast_precision_loss, reason = "there are fewer than 2^52 events")]
        let time = |index: usize| duration.mul_f64(index as f64 / total as f64);
        let timed = |event: Event| Timed {
            after: time(order.partition_point(|seq| *seq < event.seq)),
            event,
        };
        Self {
            began,
            times: (0..order.len()).map(time).collect(),
            shards: shards
                .into_iter()
                .map(|events| events.into_iter().map(timed).collect())
                .collect(),
        }
    }

    /// Waits for the shard's next events, starting at index `folded`. After the last event it waits
    /// forever. Cancel safe because it keeps no state.
    pub(crate) async fn next_batch(&self, shard: usize, folded: usize) -> &[Timed] {
        let left = self.shards[shard].get(folded..).unwrap_or_default();
        let Some(first) = left.first() else {
            return std::future::pending().await;
        };
        sleep_until(self.began + first.after).await;
        let passed = self.began.elapsed();
        let available = left.partition_point(|timed| timed.after <= passed);
        &left[..available.min(BATCH)]
    }

    /// Returns the number of events released so far.
    pub(crate) fn released(&self) -> usize {
        let passed = self.began.elapsed();
        self.times.partition_point(|after| *after <= passed)
    }

    /// Returns the total number of events.
    pub(crate) fn total(&self) -> usize {
        self.times.len()
    }

    /// Returns the number of events in a shard.
    pub(crate) fn len(&self, shard: usize) -> usize {
        self.shards[shard].len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn event(seq: u64) -> Event {
        Event { seq, author: "a".into(), files: 0, insertions: 0, deletions: 0 }
    }

    fn seqs(batch: &[Timed]) -> Vec<u64> {
        batch.iter().map(|timed| timed.event.seq).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn an_event_appears_at_its_time_and_stays() {
        let began = Instant::now();
        let shards = vec![vec![event(1), event(4)], vec![event(2), event(3)]];
        let source = Source::new(began, Duration::from_secs(40), shards);
        assert_eq!(seqs(source.next_batch(0, 0).await), [1]);
        assert_eq!(seqs(source.next_batch(0, 1).await), [4]);
        assert_eq!(began.elapsed(), Duration::from_secs(30));
        assert_eq!(seqs(source.next_batch(0, 0).await), [1, 4]);
        assert_eq!(source.released(), 4);
    }

    #[tokio::test(start_paused = true)]
    async fn waits_forever_after_the_last_event() {
        let source = Source::new(Instant::now(), Duration::ZERO, vec![vec![event(1)]]);
        let beyond = tokio::time::timeout(Duration::from_hours(1), source.next_batch(0, 1));
        assert!(beyond.await.is_err());
    }

    #[tokio::test(start_paused = true)]
    async fn a_batch_is_bounded() {
        let events = (1..=40).map(event).collect();
        let source = Source::new(Instant::now(), Duration::ZERO, vec![events]);
        assert_eq!(source.next_batch(0, 0).await.len(), BATCH);
    }
}
