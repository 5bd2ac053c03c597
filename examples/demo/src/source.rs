//! The event log that workers read. It is partitioned by shard and releases events over time.

use std::time::Duration;

use tokio::time::{Instant, sleep_until};

use crate::input::Event;

/// The maximum batch size, which bounds how many events a shard reprocesses after a crash.
const MAX_BATCH: usize = 16;

/// All events, partitioned by shard and released at a constant rate.
#[derive(Debug)]
pub(crate) struct Source {
    began: Instant,
    /// The time at which each event becomes available, in event order.
    release_times: Vec<Duration>,
    shards: Vec<Vec<TimedEvent>>,
}

/// An event and its release time, relative to the start of the run.
#[derive(Debug)]
pub(crate) struct TimedEvent {
    pub(crate) event: Event,
    release_time: Duration,
}

impl Source {
    /// Spreads the events evenly over `duration`, in sequence order.
    pub(crate) fn new(began: Instant, duration: Duration, shards: Vec<Vec<Event>>) -> Self {
        let mut seqs: Vec<u64> = shards.iter().flatten().map(|event| event.seq).collect();
        seqs.sort_unstable();
        let total = seqs.len().max(1);
        // An `f64` has enough precision for any index, and for a few minutes in nanoseconds.
        #[expect(clippy::cast_precision_loss, reason = "there are fewer than 2^52 events")]
        let time = |index: usize| duration.mul_f64(index as f64 / total as f64);
        let timed = |event: Event| TimedEvent {
            release_time: time(seqs.partition_point(|seq| *seq < event.seq)),
            event,
        };
        Self {
            began,
            release_times: (0..seqs.len()).map(time).collect(),
            shards: shards
                .into_iter()
                .map(|events| events.into_iter().map(timed).collect())
                .collect(),
        }
    }

    /// Waits for the shard's next events, starting at index `folded`. After the last event it waits
    /// forever. Cancel safe because it keeps no state.
    pub(crate) async fn next_batch(&self, shard: usize, folded: usize) -> &[TimedEvent] {
        let remaining = self.shards[shard].get(folded..).unwrap_or_default();
        let Some(first) = remaining.first() else {
            return std::future::pending().await;
        };
        sleep_until(self.began + first.release_time).await;
        let elapsed = self.began.elapsed();
        let available = remaining.partition_point(|timed| timed.release_time <= elapsed);
        &remaining[..available.min(MAX_BATCH)]
    }

    /// Returns the number of events released so far.
    pub(crate) fn released(&self) -> usize {
        let elapsed = self.began.elapsed();
        self.release_times.partition_point(|release_time| *release_time <= elapsed)
    }

    /// Returns the total number of events.
    pub(crate) fn total(&self) -> usize {
        self.release_times.len()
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

    fn seqs(batch: &[TimedEvent]) -> Vec<u64> {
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
        assert_eq!(source.next_batch(0, 0).await.len(), MAX_BATCH);
    }
}
