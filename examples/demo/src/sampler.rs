//! Takes snapshots of the run for display.

use std::collections::VecDeque;
use std::time::Duration;

use crate::state::{ShardState, State};
use crate::world::World;

/// The window over which the rate of saved events is measured.
const RATE_OVER: Duration = Duration::from_secs(4);

/// Builds a [`State`] from the world on request.
pub(crate) struct Sampler {
    world: World,
    seed: u64,
    /// A label for the speed or the store.
    pace: String,
    /// How long the input keeps producing events.
    duration: Duration,
    /// Recent samples of the time and the number of saved events.
    saved: VecDeque<(Duration, usize)>,
}

impl Sampler {
    pub(crate) fn new(world: World, seed: u64, pace: String, duration: Duration) -> Self {
        Self { world, seed, pace, duration, saved: VecDeque::new() }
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
        self.saved.push_back((now, saved));
        while self.saved.len() > 2 && self.saved[1].0 + RATE_OVER <= now {
            self.saved.pop_front();
        }
        let (since, before) = self.saved[0];
        let passed = now.saturating_sub(since).as_secs_f64();
        if passed > 0.0 { (saved - before) as f64 / passed } else { 0.0 }
    }
}
