use std::collections::BTreeMap;

use coordinator_memory::Event;
use coordinator_node::core::{Group, Key, Keyspace, MemberId};

use super::{Invariant, Verdict, that};
use crate::state::{Process, WorldState, HoldKind, HeldName};
use crate::observation::Observation;

/// Tokens of one key strictly increase over all grants ever made, through crash, restart and
/// fail-over of the store. So do the epochs of a keyspace and the incarnations of a member id.
///
/// K1, K2, K3, K4, S1; E15, E20, M2. Checked on each of the store's events, and on the guards: no
/// work begins with a lower token than earlier work of the same name.
#[derive(Debug, Default)]
pub struct TokensRise {
    granted: BTreeMap<Key, u64>,
    joined: BTreeMap<(Group, MemberId), u64>,
    epochs: BTreeMap<(Group, Keyspace), u64>,
    worked: BTreeMap<HeldName, BTreeMap<Option<Part>, (u64, Process)>>,
}

/// The epoch of a dense cut, and the index of a part in it.
type Part = (u64, u16);

impl Invariant for TokensRise {
    fn name(&self) -> &'static str {
        "TOKENS-RISE"
    }

    fn see(&mut self, state: &WorldState, seen: &Observation) -> Verdict {
        match seen {
            Observation::Store(Event::Granted { key, token, .. }) => {
                rises(&mut self.granted, key.clone(), token.get(), key)
            }
            Observation::Store(Event::Joined {
                group,
                id,
                incarnation,
            }) => {
                let place = (group.clone(), id.clone());
                rises(&mut self.joined, place, incarnation.get(), id)
            }
            Observation::Swapped(swap) => {
                let place = (swap.group.clone(), swap.keyspace.clone());
                rises(&mut self.epochs, place, swap.next.epoch.get(), &swap.keyspace)
            }
            Observation::Begins(id) => {
                let hold = &state.holds[*id];
                let part = match hold.kind {
                    HoldKind::Part { cut, index, .. } => Some((cut, index)),
                    HoldKind::Lease(_) | HoldKind::Vote | HoldKind::Shard { .. } => None,
                };
                let worked = self.worked.entry(hold.what.clone()).or_default();
                // The parts of one cut are disjoint, and each has its own token.
                let overlap = |other: &Option<Part>| match (part, *other) {
                    (Some((cut, index)), Some((other, there))) => cut != other || index == there,
                    _ => true,
                };
                let before = worked.iter().filter(|(part, _)| overlap(part));
                let former = before.map(|(_, work)| *work).max();
                let work = (hold.token, hold.process);
                worked.insert(part, former.map_or(work, |former| former.max(work)));
                // Failed work restarts with the same token.
                let rises = former.is_none_or(|former| former == work || former.0 < work.0);
                that(rises, || {
                    format!("{} is held by {work:?} after {former:?}", hold.what)
                })
            }
            _ => Ok(()),
        }
    }
}

fn rises<K: Ord>(
    last: &mut BTreeMap<K, u64>,
    place: K,
    number: u64,
    what: impl std::fmt::Display,
) -> Verdict {
    let former = last.insert(place, number);
    that(former.is_none_or(|former| former < number), || {
        format!("{what} is given #{number} after #{}", former.unwrap_or(0))
    })
}

#[cfg(test)]
mod tests {
    use super::super::kit::{Stage, document, granted, joined, swapped};
    use super::*;

    #[test]
    fn a_token_that_was_given_before_is_a_violation() {
        let mut stage = Stage::new(TokensRise::default());
        stage.ok(granted(0, 5));
        stage.ok(granted(1, 6));
        stage.bad(granted(0, 6));
    }

    #[test]
    fn an_incarnation_or_an_epoch_that_does_not_rise_is_a_violation() {
        let mut stage = Stage::new(TokensRise::default());
        stage.ok(joined(0, 5));
        stage.bad(joined(0, 4));
        let mut stage = Stage::new(TokensRise::default());
        stage.ok(swapped(None, document(5, &[None]), &[]));
        stage.bad(swapped(None, document(5, &[None]), &[]));
    }

    #[test]
    fn work_under_an_older_token_is_a_violation() {
        let mut stage = Stage::new(TokensRise::default());
        let (newer, older) = (stage.owner(0, 7), stage.owner(1, 6));
        stage.ok(Observation::Begins(newer));
        stage.bad(Observation::Begins(older));
        let mut stage = Stage::new(TokensRise::default());
        let (back, beside, cut) = (
            stage.part_with(0, 0, 5, 7),
            stage.part_with(1, 1, 5, 5),
            stage.part_with(1, 1, 6, 6),
        );
        stage.ok(Observation::Begins(back));
        stage.ok(Observation::Begins(beside));
        stage.bad(Observation::Begins(cut));
    }
}
