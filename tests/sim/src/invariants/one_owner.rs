use super::one_leader::alone;
use super::{Invariant, Verdict};
use crate::observation::Observation;
use crate::state::{HoldKind, WorldState};

/// Two members never hold the same shard, or overlapping parts of a dense keyspace, at the same
/// time.
///
/// Covers S1, S2, S3, S11, S12, I2, G1; H4, H5, H6, M3. Checked whenever work starts and at every
/// sample: across all live processes, at most one guard per shard is trusted. Parts from different
/// splits of a dense keyspace are never trusted at the same time.
#[derive(Debug, Default)]
pub struct OneOwner;

impl Invariant for OneOwner {
    fn name(&self) -> &'static str {
        "ONE-OWNER"
    }

    fn observe(&mut self, state: &WorldState, observation: &Observation) -> Verdict {
        match observation {
            Observation::Begins(_) | Observation::Sample => {
                alone(state, |kind| matches!(kind, HoldKind::Shard { .. } | HoldKind::Part { .. }))
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::kit::Stage;
    use super::*;

    #[test]
    fn two_owners_at_a_time_are_a_violation() {
        let mut stage = Stage::new(OneOwner);
        let one = stage.owner(0, 1);
        stage.ok(Observation::Begins(one));
        let other = stage.owner(1, 2);
        stage.bad(Observation::Begins(other));
    }

    #[test]
    fn a_dead_owner_does_not_count() {
        let mut stage = Stage::new(OneOwner);
        let one = stage.owner(0, 1);
        stage.ok(Observation::Begins(one));
        stage.ok(Observation::Crashed(super::super::kit::m(0)));
        let other = stage.owner(1, 2);
        stage.ok(Observation::Begins(other));
    }

    #[test]
    fn only_parts_from_different_splits_overlap() {
        let mut stage = Stage::new(OneOwner);
        let one = stage.part(0, 0, 2, 5);
        stage.ok(Observation::Begins(one));
        let other = stage.part(1, 1, 2, 5);
        stage.ok(Observation::Begins(other));
        let newer = stage.part(2, 2, 3, 6);
        stage.bad(Observation::Begins(newer));
    }
}
