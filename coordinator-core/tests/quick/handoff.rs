//! Runs planners and shard runners against a model store under random faults.
//!
//! No shard may ever have two owners (ONE-OWNER), and every swap must be legal (S2). Once the
//! faults stop, all shards must be owned and balanced (ALL-OWNED). Failures print the seed needed
//! to replay them.

#![allow(clippy::expect_used, clippy::panic, reason = "test helpers fail by panicking")]

mod store;
mod world;

use std::time::Duration;

use coordinator_core::machine::planner::PlannerConfig;
use coordinator_core::{Layout, Routing};
use world::{World, keyspace};

/// For each seed, runs a simulation with faults and then waits for it to converge. For odd seeds,
/// one member is then killed permanently.
fn simulate(seeds: std::ops::Range<u64>, config: impl Fn(u64) -> PlannerConfig, fixed_names: bool) {
    for seed in seeds {
        let mut world = World::new(seed, config(seed), fixed_names);
        for _ in 0..1_500 {
            world.step(true);
        }
        world.heal();
        // Wait for all members to announce their keyspaces.
        for _ in 0..100 {
            world.step(false);
        }
        converge(&mut world, seed);
        if seed % 2 == 1 {
            world.lose(0);
            converge(&mut world, seed);
        }
        // The assignment must now be stable.
        let epoch = world.epoch();
        for _ in 0..100 {
            world.step(false);
        }
        assert_eq!(world.epoch(), epoch, "seed {seed}: the assignment changed after converging");
    }
}

fn converge(world: &mut World, seed: u64) {
    for _ in 0..40_000 {
        world.step(false);
        if world.has_converged() {
            return;
        }
    }
    panic!("seed {seed}: ALL-OWNED still not satisfied at {:?}: {}", world.now(), world.describe());
}

fn config(layout: Layout, grace: Duration) -> PlannerConfig {
    let mut config = PlannerConfig::new(keyspace(), layout, Routing::default());
    config.ttl = world::TTL;
    config.drain_timeout = Duration::from_millis(800);
    config.reshard_interval = Duration::from_millis(300);
    config.grace_period = grace;
    config
}

#[test]
fn fixed_shards_stay_exclusive_and_converge() {
    simulate(
        0..30,
        |seed| {
            let shards = [1, 3, 8, 21][usize::try_from(seed % 4).unwrap_or_default()];
            config(Layout::Fixed { shards }, Duration::ZERO)
        },
        false,
    );
}

#[test]
fn fixed_shards_with_a_grace_period_stay_exclusive_and_converge() {
    simulate(0..30, |_| config(Layout::Fixed { shards: 8 }, Duration::from_secs(3)), true);
}

#[test]
fn dense_shards_stay_exclusive_and_converge() {
    simulate(0..30, |_| config(Layout::Dense, Duration::ZERO), false);
}

#[test]
fn dense_shards_with_a_grace_period_stay_exclusive_and_converge() {
    simulate(0..30, |_| config(Layout::Dense, Duration::from_secs(3)), true);
}
