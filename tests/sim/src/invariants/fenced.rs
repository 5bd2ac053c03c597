use std::collections::BTreeMap;

use coordinator_memory::Event;
use coordinator_node::core::{Group, Keyspace, ShardId};

use super::{Invariant, Verdict, ensure};
use crate::observation::Observation;
use crate::state::WorldState;

/// The store rejects a write whose token is lower than the highest one claimed.
///
/// Covers C1, C2; H8, H14. Checked on the store's events: no claim or save is accepted with a lower
/// token than an earlier one on the same shard. A store that loses its data also loses its fences.
#[derive(Debug, Default)]
pub struct Fenced {
    fences: BTreeMap<(Group, Keyspace, ShardId), u64>,
}

impl Fenced {
    fn write(&mut self, place: &(Group, Keyspace, ShardId), token: u64) -> Verdict {
        let fence = self.fences.entry(place.clone()).or_default();
        let highest = *fence;
        *fence = highest.max(token);
        ensure(token >= highest, || {
            let (group, keyspace, shard) = place;
            format!("{group} {keyspace}/{shard} accepted a write with #{token} after #{highest}")
        })
    }
}

impl Invariant for Fenced {
    fn name(&self) -> &'static str {
        "FENCED"
    }

    fn observe(&mut self, _: &WorldState, observation: &Observation) -> Verdict {
        match observation {
            Observation::Store(
                Event::Loaded { group, keyspace, shard, token, .. }
                | Event::Saved { group, keyspace, shard, token, .. },
            ) => self.write(&(group.clone(), keyspace.clone(), *shard), token.get()),
            Observation::Store(Event::MemoryLost { .. }) => {
                self.fences.clear();
                Ok(())
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use coordinator_node::core::{FencingToken, Position};

    use super::super::kit::{Stage, data_lost};
    use super::*;

    fn saved(token: u64) -> Observation {
        Observation::Store(Event::Saved {
            group: "g".into(),
            keyspace: "orders".into(),
            shard: ShardId::new(0),
            token: FencingToken::new(token),
            position: Position::new("1"),
        })
    }

    #[test]
    fn accepting_a_stale_write_is_a_violation() {
        let mut stage = Stage::new(Fenced::default());
        stage.ok(saved(2));
        stage.ok(saved(2));
        stage.bad(saved(1));
    }

    #[test]
    fn data_loss_resets_the_fence() {
        let mut stage = Stage::new(Fenced::default());
        stage.ok(saved(2));
        stage.ok(data_lost());
        stage.ok(saved(1));
    }
}
