use std::collections::{BTreeMap, BTreeSet};

use coordinator_memory::Event;
use coordinator_node::core::{Group, Instance, Key, Keyspace, MemberId};

use super::{Invariant, Verdict, ensure};
use crate::observation::Observation;
use crate::state::{HeldName, HoldKind, Process, WorldState};

/// A key's tokens strictly increase, even across store crashes, restarts and failovers. The same
/// goes for keyspace epochs and member incarnations.
///
/// Covers K1, K2, K3, K4, S1; E15, E20, M2. Checked on every store event and whenever work starts.
/// Work must never start with a lower token than earlier work on the same lease or shard.
#[derive(Debug, Default)]
pub struct TokensRise {
    granted: BTreeMap<Key, u64>,
    joined: BTreeMap<(Group, MemberId), u64>,
    /// The highest incarnation of each name that has sent a heartbeat.
    used: BTreeMap<(Group, MemberId), u64>,
    instances: BTreeSet<Instance>,
    /// Lower incarnations that delayed joins created after data loss. No member may use one (K1).
    stale: BTreeSet<(Group, MemberId, u64)>,
    epochs: BTreeMap<(Group, Keyspace), u64>,
    worked: BTreeMap<HeldName, BTreeMap<Option<Part>, (u64, Process)>>,
}

/// The epoch of a dense split, and a part's index within it.
type Part = (u64, u16);

impl Invariant for TokensRise {
    fn name(&self) -> &'static str {
        "TOKENS-RISE"
    }

    fn observe(&mut self, state: &WorldState, observation: &Observation) -> Verdict {
        match observation {
            Observation::Store(Event::Granted { key, token, .. }) => {
                rises(&mut self.granted, key.clone(), token.get(), key)
            }
            Observation::Recorded(group, member, true) => {
                let (id, number) = (&member.id, member.incarnation.get());
                let place = (group.clone(), id.clone());
                // Only a process that has joined before can have a delayed join in flight.
                let is_rejoin = !self.instances.insert(member.instance);
                if is_rejoin && state.is_quarantined() && self.joined.get(&place) > Some(&number) {
                    // The member can't exceed an incarnation that it never learned of.
                    if self.used.get(&place) >= Some(&number) {
                        self.stale.insert((place.0, place.1, number));
                    }
                    return Ok(());
                }
                rises(&mut self.joined, place, number, id)
            }
            // A repeated join also extends a record, but only a heartbeat advances `beat`.
            Observation::Recorded(group, member, false) if member.beat > 0 => {
                let (id, number) = (&member.id, member.incarnation.get());
                let highest = self.used.entry((group.clone(), id.clone())).or_default();
                *highest = number.max(*highest);
                let used = (group.clone(), id.clone(), number);
                ensure(!self.stale.contains(&used), || {
                    format!("{id} used #{number}, which is lower than an earlier incarnation")
                })
            }
            Observation::Swapped(swap) => {
                let place = (swap.group.clone(), swap.keyspace.clone());
                rises(&mut self.epochs, place, swap.next.epoch.get(), &swap.keyspace)
            }
            Observation::Begins(id) => {
                let hold = &state.holds[*id];
                let part = match hold.kind {
                    HoldKind::Part { cut, index, .. } => Some((cut, index)),
                    HoldKind::Lease(_)
                    | HoldKind::Vote
                    | HoldKind::Shard { .. }
                    | HoldKind::Item => None,
                };
                let worked = self.worked.entry(hold.what.clone()).or_default();
                // The parts of a split are disjoint, and each has its own token.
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
                ensure(rises, || format!("{} is held by {work:?} after {former:?}", hold.what))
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
    ensure(former.is_none_or(|former| former < number), || {
        format!("{what} was assigned #{number} after #{}", former.unwrap_or(0))
    })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use coordinator_node::core::{Incarnation, Member};

    use super::super::kit::{Stage, document, granted, swapped};
    use super::*;

    /// Returns a join, or an extension of the record if `beat` is set.
    fn recorded(instance: u8, incarnation: u64, beat: Option<u64>) -> Observation {
        let (instance, ttl) = (Instance::from_bytes([instance; 16]), Duration::from_secs(1));
        let mut member = Member::new("m".into(), Incarnation::new(incarnation), instance, ttl);
        member.beat = beat.unwrap_or_default();
        Observation::Recorded("g".into(), member.into(), beat.is_none())
    }

    #[test]
    fn a_reused_token_is_a_violation() {
        let mut stage = Stage::new(TokensRise::default());
        stage.ok(granted(0, 5));
        stage.ok(granted(1, 6));
        stage.bad(granted(0, 6));
    }

    #[test]
    fn a_non_increasing_incarnation_or_epoch_is_a_violation() {
        let mut stage = Stage::new(TokensRise::default());
        stage.ok(recorded(1, 5, None));
        stage.bad(recorded(1, 4, None));
        let mut stage = Stage::new(TokensRise::default());
        stage.ok(swapped(None, document(5, &[None]), &[]));
        stage.bad(swapped(None, document(5, &[None]), &[]));
    }

    #[test]
    fn only_a_rejoin_during_a_quarantine_may_be_lower_and_it_must_stay_unused() {
        let quarantined = || {
            let mut stage = Stage::new(TokensRise::default());
            stage.ok(recorded(1, 5, None));
            stage.ok(recorded(1, 5, Some(1)));
            stage.state.data_lost = Some(stage.state.now);
            stage
        };
        quarantined().bad(recorded(2, 4, None));
        let mut stage = quarantined();
        stage.ok(recorded(1, 4, None));
        stage.ok(recorded(1, 4, Some(0)));
        stage.bad(recorded(1, 4, Some(1)));
    }

    #[test]
    fn a_rejoin_during_a_quarantine_may_be_lower_than_an_unused_incarnation() {
        let mut stage = Stage::new(TokensRise::default());
        stage.ok(recorded(1, 5, None));
        stage.state.data_lost = Some(stage.state.now);
        stage.ok(recorded(1, 4, None));
        stage.ok(recorded(1, 4, Some(1)));
        stage.ok(recorded(1, 3, None));
        stage.bad(recorded(1, 3, Some(2)));
    }

    #[test]
    fn work_under_an_older_token_is_a_violation() {
        let mut stage = Stage::new(TokensRise::default());
        let (newer, older) = (stage.owner(0, 7), stage.owner(1, 6));
        stage.ok(Observation::Begins(newer));
        stage.bad(Observation::Begins(older));
        let mut stage = Stage::new(TokensRise::default());
        let (back, other_member, cut) =
            (stage.part_with(0, 0, 5, 7), stage.part_with(1, 1, 5, 5), stage.part_with(1, 1, 6, 6));
        stage.ok(Observation::Begins(back));
        stage.ok(Observation::Begins(other_member));
        stage.bad(Observation::Begins(cut));
    }
}
