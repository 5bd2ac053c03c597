//! Takes snapshots of the run for display.

use std::collections::VecDeque;
use std::time::Duration;

use crate::state::{ShardState, State};
use crate::world::World;

/// The window over which the rate of saved events is measured.
const RATE_WINDOW: Duration = Duration::from_secs(4);

/// Builds a [`State`] from the world on request.
pub(crate) struct Sampler {
    world: World,
    seed: u64,
    /// A label for the speed or the store.
    pace: String,
    /// How long the input keeps producing events.
    duration: Duration,
    /// Recent samples, oldest first.
    samples: VecDeque<Sample>,
}

/// The number of events that had been saved at one time.
struct Sample {
    at: Duration,
    saved: usize,
}

impl Sampler {
    pub(crate) fn new(world: World, seed: u64, pace: String, duration: Duration) -> Self {
        Self { world, seed, pace, duration, samples: VecDeque::new() }
    }

    /// Returns a snapshot of the current state.
    pub(crate) fn snapshot(&mut self) -> State {
        let now = self.world.now();
        let source = self.world.source();
        let record = self.world.record();
        let stats = record.observer.stats();
        let saved = record.observer.saved_total();
        let shard = |index: usize| {
            let owner = record
                .observer
                .owner(index)
                .and_then(|name| record.nodes.iter().position(|node| node.name == name));
            ShardState {
                owner,
                draining: record.draining[index],
                saved: record.observer.saved_of(index),
                total: source.len(index),
            }
        };
        let state = State {
            seed: self.seed,
            pace: self.pace.clone(),
            now,
            duration: self.duration,
            released: source.released(),
            saved,
            total: source.total(),
            rate: 0.0,
            planner: record.planner.clone(),
            terms: record.terms.len(),
            handoffs: stats.handoffs,
            rejected: stats.rejected,
            overlaps: stats.overlaps,
            nodes: record.nodes.clone(),
            shards: (0..record.draining.len()).map(shard).collect(),
            log: record.log.clone(),
        };
        drop(record);
        State { rate: self.rate(now, saved), ..state }
    }

    #[expect(clippy::cast_precision_loss, reason = "only used for display")]
    fn rate(&mut self, now: Duration, saved: usize) -> f64 {
        self.samples.push_back(Sample { at: now, saved });
        while self.samples.len() > 2 && self.samples[1].at + RATE_WINDOW <= now {
            self.samples.pop_front();
        }
        let oldest = &self.samples[0];
        let elapsed = now.saturating_sub(oldest.at).as_secs_f64();
        if elapsed > 0.0 { (saved - oldest.saved) as f64 / elapsed } else { 0.0 }
    }
}
