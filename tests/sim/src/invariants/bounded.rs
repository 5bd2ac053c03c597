use coordinator_node::RwLock;

use super::{Invariant, Verdict, ensure};
use crate::bounds::Timing;
use crate::observation::Observation;
use crate::state::{Phase, WorldState};

/// Every queue, table, retry and wait is bounded. The task count therefore depends only on the
/// number of members and shards, and drops to zero once all members have exited.
///
/// Covers U8, W6; E10, E13, B11. Checks the runtime's task count every second.
#[derive(Debug, Default)]
pub struct Bounded;

/// The task allowance per node, excluding shards and claims.
const NODE: usize = 24;
/// The task allowance per shard, including in-flight requests.
const SHARD: usize = 8;
/// The task allowance per campaign: its driver and a request in flight.
const CAMPAIGN: usize = 2;
/// The task allowance for the store itself and for in-flight requests from dead processes.
const REST: usize = 64;

fn max(timing: &Timing) -> usize {
    let shards = usize::from(timing.shards) * timing.keyspaces;
    // A writer campaigns for every reader slot concurrently (Q5).
    let writers = timing.writers * usize::from(RwLock::MAX_READERS) * CAMPAIGN;
    // A shard may briefly run in two processes, one of which has lost it.
    timing.members * (NODE + timing.keyspaces * 4) + shards * SHARD * 2 + writers + REST
}

impl Invariant for Bounded {
    fn name(&self) -> &'static str {
        "BOUNDED"
    }

    fn observe(&mut self, state: &WorldState, observation: &Observation) -> Verdict {
        let Observation::Tasks(alive) = observation else {
            return Ok(());
        };
        let over = state.phase == Phase::Closing && state.hosts.iter().all(|host| !host.alive);
        let max = if over { 0 } else { max(&state.timing) };
        ensure(*alive <= max, || format!("there are {alive} tasks; the bound is {max}"))
    }
}

#[cfg(test)]
mod tests {
    use super::super::kit::{Stage, m};
    use super::*;

    #[test]
    fn too_many_tasks_are_a_violation() {
        let mut stage = Stage::new(Bounded);
        stage.ok(Observation::Tasks(100));
        stage.bad(Observation::Tasks(1_000));
    }

    #[test]
    fn a_task_that_outlives_all_members_is_a_violation() {
        let mut stage = Stage::new(Bounded);
        stage.ok(Observation::Closes);
        (0..3).for_each(|host| stage.ok(Observation::Ended(m(host))));
        stage.ok(Observation::Tasks(0));
        stage.bad(Observation::Tasks(1));
    }
}
