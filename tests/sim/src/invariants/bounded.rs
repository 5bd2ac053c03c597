use super::{Invariant, Verdict, that};
use crate::bounds::Timing;
use crate::state::{Phase, WorldState};
use crate::observation::Observation;

/// Every queue, table, retry and wait is bounded. So the number of tasks is bounded by the members
/// and what they hold, and is zero when all members have ended.
///
/// U8, W6; E10, E13, B11. Checks the runtime's task count every second.
#[derive(Debug, Default)]
pub struct Bounded;

/// Tasks of one node, besides those of its shards and claims.
const NODE: usize = 24;
/// Tasks of one shard: its work, its runs and its requests in flight.
const SHARD: usize = 8;
/// Requests still in flight from dead processes, and the store's own tasks.
const REST: usize = 64;

fn most(timing: &Timing) -> usize {
    let shards = usize::from(timing.shards) * timing.keyspaces;
    // A shard may briefly run in two processes, one of which has lost it.
    timing.members * (NODE + timing.keyspaces * 4) + shards * SHARD * 2 + REST
}

impl Invariant for Bounded {
    fn name(&self) -> &'static str {
        "BOUNDED"
    }

    fn see(&mut self, state: &WorldState, seen: &Observation) -> Verdict {
        let Observation::Tasks(alive) = seen else {
            return Ok(());
        };
        let over = state.phase == Phase::Closing && state.hosts.iter().all(|host| !host.alive);
        let most = if over { 0 } else { most(&state.timing) };
        that(*alive <= most, || {
            format!("there are {alive} tasks; the bound is {most}")
        })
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
