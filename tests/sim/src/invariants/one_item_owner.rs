use super::one_leader::alone;
use super::{Invariant, Verdict};
use crate::observation::Observation;
use crate::state::{HoldKind, WorldState};

/// An item has at most one trusted owner, even if it is removed and added again or the members'
/// lists differ.
///
/// Covers N1. Checked whenever work starts. Items are compared by name, regardless of their slots.
#[derive(Debug, Default)]
pub struct OneItemOwner;

impl Invariant for OneItemOwner {
    fn name(&self) -> &'static str {
        "ONE-ITEM-OWNER"
    }

    fn observe(&mut self, state: &WorldState, observation: &Observation) -> Verdict {
        match observation {
            Observation::Begins(_) => alone(state, |kind| *kind == HoldKind::Item),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::kit::Stage;
    use super::*;

    #[test]
    fn two_owners_of_the_same_item_are_a_violation() {
        let mut stage = Stage::new(OneItemOwner);
        for (host, name) in [(0, "acme"), (1, "bolt")] {
            let hold = stage.item(host, name, 1);
            stage.ok(Observation::Begins(hold));
        }
        let second = stage.item(1, "acme", 2);
        stage.bad(Observation::Begins(second));
    }
}
