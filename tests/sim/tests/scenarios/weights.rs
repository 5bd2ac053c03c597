//! H7: how shards are distributed.

use coordinator_node::core::{Candidate, MemberIndex, PlacementInput, Sticky, Strategy};
use coordinator_sim::faults::Class;
use coordinator_sim::many::compare;
use coordinator_sim::observation::Observation;
use coordinator_sim::run::Plan;
use coordinator_sim::state::{HoldKind, Phase, WorldState};
use coordinator_sim::worlds::{Kind, World};

use super::play::{Scenario, ensure};

fn members(world: &dyn World) -> usize {
    world.hosts().iter().filter(|host| !host.reserve).count()
}

/// Counts the shards that have an owner.
fn owned(state: &WorldState) -> usize {
    let holds = state.open_holds().map(|(_, hold)| hold);
    let owned =
        holds.filter(|hold| matches!(hold.kind, HoldKind::Shard { .. }) && hold.is_trusted());
    owned.count()
}

/// H7: members join, leave and crash. BALANCED checks that each ends up with its share by weight.
#[test]
fn h7_all_shards_are_owned_and_balanced_by_weight() {
    let faults = [Class::Crash, Class::Leave, Class::MassJoin];
    let few = Scenario::of(&[Kind::Weighted], &faults)
        .seeds(5)
        .fitting(|world| members(world) > usize::from(world.timing().shards));
    let zero = Scenario::of(&[Kind::Weighted], &faults)
        .seeds(5)
        .fitting(|world| world.hosts().iter().any(|host| host.weight == 0));
    let even = Scenario::of(&[Kind::Shards], &faults).seeds(5);
    for scenario in [few, zero, even] {
        let played = scenario.play(|| {
            move |state, observation, counts| {
                let shards = usize::from(state.timing.shards);
                match observation {
                    Observation::Swapped(swap) => {
                        let slots = swap.next.slots.len();
                        ensure(slots == shards, || format!("{slots} slots for {shards} shards"))
                    }
                    Observation::Sample if state.phase != Phase::Closing => {
                        let owned = owned(state);
                        ensure(owned <= shards, || format!("{owned} of {shards} shards are owned"))
                    }
                    Observation::Closes => {
                        counts.add("ends");
                        let owned = owned(state);
                        ensure(owned == shards, || format!("{owned} of {shards} shards are owned"))
                    }
                    _ => Ok(()),
                }
            }
        });
        played.at_least(played.runs, "ends");
        assert!(played.figures.moved > 0, "{played:?}");
    }
}

/// H7: the same seed produces the same plans.
#[test]
fn h7_plans_are_deterministic() {
    let plan = Plan { only: Some(Kind::Weighted), ..Plan::new(3) };
    assert_eq!(compare(&plan).unwrap(), None);
}

/// H7: unowned shards are spread evenly over the zones, regardless of the number of members.
#[test]
fn h7_leftover_shards_are_balanced_across_zones() {
    let names: Vec<String> = (0..7).map(|at| format!("m{at}")).collect();
    for east in 1..7 {
        let zone = |at: usize| if at < east { "east" } else { "west" };
        let all: Vec<Candidate<'_>> =
            (0..7).map(|at| Candidate::new(&names[at]).zone(zone(at))).collect();
        // Each member gets one shard, and two members get an extra one. If the zones are the same
        // size, those two are in different zones.
        let target = Sticky::new().target(&PlacementInput::new(&all, &[None; 9]));
        let in_east = |owner: &Option<MemberIndex>| owner.is_some_and(|at| usize::from(at) < east);
        let count = target.iter().filter(|owner| in_east(owner)).count();
        let (min, max) = (east, east + 2.min(east));
        assert!((min..=max).contains(&count), "{count} shards for {east} members in the east zone");
        let closest = count.abs_diff(9 - count);
        let possible = (min..=max).filter(|it| 9 - it <= (7 - east) + 2.min(7 - east));
        let best = possible.map(|it| it.abs_diff(9 - it)).min();
        assert_eq!(Some(closest), best, "{count} shards for {east} members in the east zone");
    }
}
