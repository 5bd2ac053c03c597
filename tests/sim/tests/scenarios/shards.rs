//! H: scenarios for fixed and dense keyspaces.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use coordinator_memory::Event;
use coordinator_node::core::{LostCause, MemberId, ShardId, Slot};
use coordinator_sim::faults::Class;
use coordinator_sim::invariants::Verdict;
use coordinator_sim::observation::{Observation, Swap};
use coordinator_sim::state::{Hold, HoldKind, Phase, WorldState};
use coordinator_sim::worlds::{Kind, World};

use super::play::{Scenario, ensure};

/// Fixed keyspaces, and dense ones with one part per member.
const BOTH: [Kind; 2] = [Kind::Shards, Kind::Dense];

fn is_shard(hold: &Hold) -> bool {
    matches!(hold.kind, HoldKind::Shard { .. } | HoldKind::Part { .. })
}

fn all_served(state: &WorldState) -> bool {
    state.wanted.iter().all(|what| state.is_served(what))
}

/// Returns the hosts of the members that own any shard.
fn owners(state: &WorldState) -> BTreeSet<usize> {
    let holds = state.open_holds().map(|(_, hold)| hold);
    let owning = holds.filter(|hold| is_shard(hold) && hold.is_trusted());
    owning.map(|hold| hold.process.host).collect()
}

fn has_three_members(world: &dyn World) -> bool {
    world.hosts().iter().filter(|host| !host.reserve).count() == 3
}

/// H1: all shards are served as the fleet scales between one, two and three members.
#[test]
fn h1_from_one_member_to_three_and_back() {
    let scenario = Scenario::of(&BOTH, &[Class::Leave]).fitting(has_three_members);
    let scenario = scenario.lasting(|timing| (timing.ttl * 2, timing.ttl * 5));
    let played = scenario.seeds(3).play(|| {
        let mut last = 0;
        move |state, observation, counts| {
            let present = state.present().count();
            if matches!(observation, Observation::Sample)
                && all_served(state)
                && owners(state).len() == present
            {
                match (last, present) {
                    (2, 1) => counts.add("from two to one"),
                    (3, 2) => counts.add("from three to two"),
                    (1, 2) => counts.add("from one to two"),
                    (2, 3) => counts.add("from two to three"),
                    _ => {}
                }
                last = present;
            }
            Ok(())
        }
    });
    for what in ["from one to two", "from two to three", "from three to two", "from two to one"] {
        played.at_least(1, what);
    }
}

/// H2: when a member leaves, the other members keep their shards. The remaining properties are
/// checked by LEAST-MOVED.
#[test]
fn h2_a_survivor_keeps_its_shards() {
    let played = Scenario::of(&[Kind::Shards], &[Class::Crash]).seeds(4).play(|| {
        let mut away = None;
        move |state, observation, counts| {
            let (Observation::Leaves(_)
            | Observation::Returns(_)
            | Observation::Drains(_)
            | Observation::Lost(..)) = observation
            else {
                return Ok(());
            };
            if state.phase != Phase::Settled {
                return Ok(());
            }
            match observation {
                Observation::Leaves(host) => {
                    away = Some(*host);
                    owners(state).iter().filter(|owner| *owner != host).for_each(|_| {
                        counts.add("survivors");
                    });
                }
                Observation::Returns(_) => away = None,
                Observation::Drains(id) | Observation::Lost(id, _) => {
                    let hold = &state.holds[*id];
                    let survives = away.is_some_and(|away| away != hold.process.host);
                    return ensure(!survives || !is_shard(hold), || {
                        format!("{} gave up {}", hold.process, hold.what)
                    });
                }
                _ => {}
            }
            Ok(())
        }
    });
    played.at_least(4, "survivors");
}

/// H3: all shards are served after a member in the middle of the sort order leaves.
#[test]
fn h3_a_member_in_the_middle_leaves_no_hole() {
    let scenario = Scenario::of(&BOTH, &[Class::Leave]);
    let scenario = scenario.lasting(|timing| (timing.ttl * 2, timing.ttl * 3));
    let played = scenario.play(|| {
        let mut leaving = None;
        move |state, observation, counts| {
            let there: Vec<usize> = state.present().collect();
            match observation {
                Observation::Leaves(host) => {
                    let (below, above) = (there.first(), there.last());
                    let between = below.is_some_and(|it| it < host) && above > Some(host);
                    leaving = between.then_some(*host);
                }
                Observation::Sample if leaving.is_some() && all_served(state) => {
                    let gone = leaving.is_some_and(|host| !state.hosts[host].alive);
                    if gone {
                        counts.add("served without the middle member");
                        leaving = None;
                    }
                }
                _ => {}
            }
            Ok(())
        }
    });
    played.at_least(4, "served without the middle member");
}

/// H4: ALL-OWNED checks that the surviving members take over the shards.
#[test]
fn h4_shards_recover_when_any_member_or_the_planner_crashes() {
    const POSITIONS: [&str; 3] = ["first member", "second member", "third member"];
    let scenario = Scenario::of(&BOTH, &[Class::Crash]).fitting(has_three_members);
    let played = scenario.play(|| {
        let mut planner: Option<MemberId> = None;
        move |state, observation, counts| {
            match observation {
                Observation::Store(Event::Granted { key, owner, .. })
                    if key.as_str().contains("/planner/") =>
                {
                    planner = Some(owner.clone());
                }
                Observation::Crashed(process) => {
                    if let Some(position) = POSITIONS.get(process.host) {
                        counts.add(position);
                    }
                    let host = &state.hosts[process.host];
                    if planner.is_some() && host.names.get(&process.generation) == planner.as_ref()
                    {
                        counts.add("the planner");
                    }
                }
                Observation::Closes => {
                    return ensure(all_served(state), || {
                        "some shards are not being served".to_owned()
                    });
                }
                _ => {}
            }
            Ok(())
        }
    });
    for position in POSITIONS {
        played.at_least(2, position);
    }
    played.at_least(2, "the planner");
}

/// H5: when the owner reconnects, it doesn't start any work under its old grants.
#[test]
fn h5_an_isolated_owner_stops_by_its_deadline_and_comes_back_with_nothing() {
    let cuts = [Class::Partition, Class::OneWayOut, Class::OneWayIn];
    let scenario = Scenario::of(&[Kind::Shards, Kind::Static], &cuts);
    let scenario = scenario.lasting(|timing| (timing.ttl * 3 / 2, timing.ttl * 3));
    let played = scenario.play(|| {
        let mut lost = BTreeMap::new();
        move |state, observation, counts| {
            match observation {
                Observation::Lost(id, LostCause::Expired) => {
                    let hold = &state.holds[*id];
                    if is_shard(hold) && state.is_alive(hold.process) {
                        counts.add("owners that stopped");
                        lost.insert(hold.what.clone(), hold.token);
                    }
                }
                Observation::Begins(id) => {
                    let hold = &state.holds[*id];
                    let Some(token) = lost.get(&hold.what) else {
                        return Ok(());
                    };
                    counts.add("shards reassigned");
                    return ensure(hold.token > *token, || {
                        format!("{} started {} with an old token", hold.process, hold.what)
                    });
                }
                _ => {}
            }
            Ok(())
        }
    });
    played.at_least(5, "owners that stopped");
    played.at_least(5, "shards reassigned");
}

/// H6: each group's plans contain only its own members, and both groups end up fully served.
#[test]
fn h6_two_groups_of_ten_share_a_store() {
    let faults = [Class::Crash, Class::Leave, Class::Pause, Class::Partition, Class::MassLeave];
    let scenario = Scenario::of(&[Kind::TwoGroups], &faults).seeds(1);
    let scenario = scenario.fitting(|world| {
        let hosts = world.hosts();
        let regular = hosts.iter().filter(|host| !host.reserve).count();
        regular >= 20 && world.timing().ttl <= Duration::from_secs(10)
    });
    let played = scenario.play(|| {
        move |state, observation, counts| match observation {
            Observation::Swapped(swap) => {
                counts.add(if swap.group.as_str() == "g" {
                    "plans for group g"
                } else {
                    "plans for group h"
                });
                let half = state.hosts.len() / 2;
                let first = swap.group.as_str() == "g";
                let is_there = |id: &MemberId| {
                    let number = id.as_str().trim_start_matches('m').parse::<usize>();
                    number.is_ok_and(|number| (number < half) == first)
                };
                let mut members = swap.next.members.iter();
                ensure(members.all(|(id, _)| is_there(id)), || {
                    format!("the plan for {} contains a member of another group", swap.group)
                })
            }
            Observation::Closes => {
                counts.add("ends");
                ensure(all_served(state), || "some shards are not being served".to_owned())
            }
            _ => Ok(()),
        }
    });
    played.at_least(1, "plans for group g");
    played.at_least(1, "plans for group h");
    played.at_least(played.runs, "ends");
}

/// H8: FENCED checks that late writes are rejected, and DRAIN-BOUNDED checks that no drain exceeds
/// its timeout.
#[test]
fn h8_a_drain_finishes_or_is_canceled_before_the_new_owner_starts() {
    let faults = [Class::SlowDrain, Class::Leave, Class::MassJoin, Class::LateWrite];
    let played = Scenario::of(&[Kind::Shards], &faults).seeds(3).play(|| {
        move |state, observation, counts| {
            match observation {
                Observation::Lost(id, LostCause::Overran) if is_shard(&state.holds[*id]) => {
                    counts.add("drains that overran");
                }
                Observation::Begins(id) if is_shard(&state.holds[*id]) => {
                    let begins = &state.holds[*id];
                    let before = state.holds[..*id].iter().rev();
                    let Some(last) = before.clone().find(|hold| hold.what == begins.what) else {
                        return Ok(());
                    };
                    if last.draining.is_some() && last.process != begins.process {
                        counts.add("owners after a drain");
                        return ensure(!last.is_trusted(), || {
                            format!("{} is still draining {}", last.process, last.what)
                        });
                    }
                }
                _ => {}
            }
            Ok(())
        }
    });
    played.at_least(3, "drains that overran");
    played.at_least(10, "owners after a drain");
}

/// Returns whether the latest plan still contains the grant that `hold` started under.
fn is_in_force(newest: &Swap, hold: &Hold) -> bool {
    match hold.kind {
        HoldKind::Shard { number } => {
            let slot = newest.next.slots.get(usize::from(number));
            let since = slot.and_then(Slot::token);
            let named = newest.next.owner(ShardId::new(number)).is_some();
            named && since.is_some_and(|since| since.get() == hold.token)
        }
        _ => newest.next.epoch.get() >= hold.token,
    }
}

/// H9: a member that receives plans late never starts work under an outdated plan, and never works
/// under two plans at the same time.
#[test]
fn h9_a_late_older_plan_is_ignored() {
    let faults = [Class::SlowMember, Class::Delay, Class::Loss, Class::Leave, Class::MassJoin];
    let played = Scenario::of(&BOTH, &faults).play(|| {
        let mut newest: Option<Box<Swap>> = None;
        move |state, observation, counts| {
            match observation {
                Observation::Swapped(swap) => {
                    counts.add("plans");
                    newest = Some(swap.clone());
                }
                Observation::Begins(id) if is_shard(&state.holds[*id]) => {
                    counts.add("beginnings");
                    let hold = &state.holds[*id];
                    ensure(
                        newest.as_ref().is_some_and(|newest| is_in_force(newest, hold)),
                        || format!("{} started {} under an outdated plan", hold.process, hold.what),
                    )?;
                    return one_cut(state);
                }
                _ => {}
            }
            Ok(())
        }
    });
    played.at_least(10 * played.runs, "plans");
    played.at_least(10 * played.runs, "beginnings");
}

/// Checks that all trusted parts of a dense keyspace belong to the same split.
fn one_cut(state: &WorldState) -> Verdict {
    let holds = state.open_holds().map(|(_, hold)| hold);
    let parts =
        holds.filter(|hold| matches!(hold.kind, HoldKind::Part { .. }) && hold.is_trusted());
    let cuts: BTreeSet<u64> = parts.map(|part| part.token).collect();
    ensure(cuts.len() <= 1, || format!("parts from several splits are active: {cuts:?}"))
}

/// H10: the overall number of plans is checked by PLANS-BOUNDED.
#[test]
fn h10_a_mass_join_needs_few_plans() {
    let scenario = Scenario::of(&BOTH, &[Class::MassJoin]).fitting(|world| {
        let hosts = world.hosts();
        hosts.iter().filter(|host| host.reserve).count() >= 3
    });
    let scenario = scenario.lasting(|timing| (timing.ttl * 2, timing.ttl * 3));
    let played = scenario.play(|| {
        let mut grown = 0;
        move |_, observation, counts| {
            match observation {
                Observation::Fault(Class::MassJoin, _) => {
                    counts.add("mass joins");
                    grown = 0;
                }
                Observation::Swapped(swap) => {
                    let before = swap.previous.as_ref().map_or(0, |it| it.members.len());
                    if swap.next.members.len() > before {
                        counts.add("plans that grew");
                        grown += 1;
                    }
                    return ensure(grown <= 4, || format!("{grown} plans for one mass join"));
                }
                _ => {}
            }
            Ok(())
        }
    });
    played.at_least(played.runs, "mass joins");
    played.at_least(played.runs, "plans that grew");
}

/// H12: ALL-OWNED checks that no shard remains assigned to a member that isn't serving it.
#[test]
fn h12_a_release_that_failed_is_retried() {
    let cuts = [Class::ReplyLost, Class::Loss, Class::HalfOpen];
    let faults = [&cuts[..], &[Class::Leave, Class::MassJoin]].concat();
    let played = Scenario::of(&[Kind::Shards], &faults).seeds(4).play(|| {
        let mut faulty: BTreeMap<usize, u32> = BTreeMap::new();
        let mut released = BTreeSet::new();
        move |state, observation, counts| {
            let cut = |class| [Class::ReplyLost, Class::Loss, Class::HalfOpen].contains(class);
            match observation {
                Observation::Fault(class, Some(host)) if cut(class) => {
                    *faulty.entry(*host).or_default() += 1;
                }
                Observation::Healed(class, Some(host)) if cut(class) => {
                    *faulty.entry(*host).or_default() -= 1;
                }
                Observation::Stops(id) => {
                    let hold = &state.holds[*id];
                    let on = faulty.get(&hold.process.host).is_some_and(|on| *on > 0);
                    if on && hold.lost.is_none() && state.is_alive(hold.process) {
                        counts.add("releases over a bad link");
                        released.insert(hold.what.clone());
                    }
                }
                Observation::Begins(id) if released.remove(&state.holds[*id].what) => {
                    counts.add("owned again");
                }
                Observation::Closes => {
                    return ensure(released.is_empty(), || format!("{released:?} are idle"));
                }
                _ => {}
            }
            Ok(())
        }
    });
    played.at_least(5, "releases over a bad link");
    played.at_least(5, "owned again");
}

/// H15: each shard handles its events in the order 0, 1, 2 and so on, as a single process would.
#[test]
fn h15_events_are_handled_in_order_and_exactly_once() {
    let faults = [
        Class::Crash,
        Class::RestartSameId,
        Class::RestartNewId,
        Class::Leave,
        Class::Pause,
        Class::Partition,
        Class::OneWayIn,
        Class::MassJoin,
        Class::LateWrite,
    ];
    let scenario = Scenario::of(&[Kind::Shards], &faults).seeds(5);
    let played = scenario.fitting(|world| world.timing().grace.is_zero()).play(|| {
        let mut alone: BTreeMap<_, u64> = BTreeMap::new();
        move |state, observation, _| {
            let Observation::Handles(id, event, _) = observation else {
                return Ok(());
            };
            let what = &state.holds[*id].what;
            let next = alone.entry(what.clone()).or_default();
            let expected = std::mem::replace(next, *next + 1);
            ensure(*event == expected, || format!("{what}: {event} instead of {expected}"))
        }
    });
    let (handled, moved) = (played.figures.handled, played.figures.moved);
    assert!(handled > 1_000 && moved > 50, "{handled} handled, {moved} moved");
}

/// H16: once the restarts begin, no shard moves to another member.
#[test]
fn h16_a_rolling_restart_of_static_names_moves_no_shard() {
    let played = Scenario::of(&[Kind::Static], &[Class::RollingRestart]).seeds(3).play(|| {
        let (mut rolls, mut owned) = (false, BTreeMap::new());
        move |state, observation, counts| {
            match observation {
                Observation::Rolls(_) => {
                    counts.add("restarts");
                    rolls = true;
                }
                Observation::Begins(id) if is_shard(&state.holds[*id]) => {
                    let hold = &state.holds[*id];
                    let last = owned.insert(hold.what.clone(), hold.process.host);
                    if rolls && last == Some(hold.process.host) {
                        counts.add("kept");
                    }
                    let kept = last.is_none_or(|last| last == hold.process.host);
                    return ensure(!rolls || kept, || {
                        format!("{} moved to {}", hold.what, hold.process)
                    });
                }
                _ => {}
            }
            Ok(())
        }
    });
    played.at_least(3 * played.runs, "restarts");
    played.at_least(played.runs, "kept");
}
