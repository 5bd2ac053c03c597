use std::collections::BTreeMap;
use std::time::Duration;

use coordinator_memory::Event;
use coordinator_node::core::{FencingToken, Group, Incarnation, MemberId};

use super::{Invariant, Verdict};
use crate::faults::Class;
use crate::observation::{Observation, Swap};
use crate::state::WorldState;

/// No member is marked as ended for one TTL after a store outage, which gives members time to
/// reconnect.
///
/// Covers G4; M7. Applies to outages that last longer than the TTL. Checked at every swap within
/// one TTL of such an outage, provided that the planner ran throughout. The swap must not end an
/// incarnation that was live when the outage began, unless that incarnation has already ended or
/// been replaced. A planner whose clock jumps during or after the outage is exempt because the TTL
/// appears to have elapsed.
#[derive(Debug, Default)]
pub struct OutageGrace {
    /// Each member's current incarnation, and its expiry on the store's wall clock.
    incarnations: BTreeMap<(Group, MemberId), (Incarnation, Duration)>,
    /// The planner that holds each token. The key includes the group because planners in different
    /// groups may get the same token.
    planners: BTreeMap<(Group, FencingToken), MemberId>,
    outage: Option<Outage>,
    /// When the clock of each member last jumped.
    jumped: BTreeMap<usize, Duration>,
}

#[derive(Debug, Clone, Copy)]
struct Outage {
    began: Duration,
    /// When the outage started, on the store's wall clock.
    wall: Duration,
    ended: Option<Duration>,
}

impl OutageGrace {
    /// Returns the outage if its grace period applies to this swap's planner.
    fn spares(&self, state: &WorldState, swap: &Swap) -> Option<Outage> {
        let outage = self.outage?;
        let (ended, ttl) = (outage.ended?, state.timing.ttl);
        let long = ended.saturating_sub(outage.began) >= ttl.mul_f64(1.01);
        let recent = state.now < ended + ttl.mul_f64(0.99);
        let planner = self.planners.get(&(swap.group.clone(), swap.next.planner))?;
        let mut hosts = state.hosts.iter().enumerate();
        let (at, host) = hosts.find(|(_, host_state)| {
            host_state.names.get(&host_state.generation) == Some(planner)
        })?;
        let jumped = self.jumped.get(&at).is_some_and(|when| *when >= outage.began);
        let lived_through = host.alive && host.running_since < outage.began && !jumped;
        (long && recent && lived_through).then_some(outage)
    }

    /// Checks a swap. Ending an incarnation is permanent, so only the first swap that lists the
    /// incarnation counts.
    fn swapped(&mut self, state: &WorldState, swap: &Swap) -> Verdict {
        let outage = self.spares(state, swap);
        for (id, incarnation) in &swap.ended {
            let expires = self.end(&swap.group, id, *incarnation);
            if expires.zip(outage).is_some_and(|(expires, outage)| expires > outage.wall) {
                return Err(format!(
                    "{id} was marked as ended during the grace period after an outage"
                ));
            }
        }
        Ok(())
    }

    /// Removes an incarnation and returns its expiry. Returns `None` if the incarnation has already
    /// ended.
    fn end(&mut self, group: &Group, id: &MemberId, incarnation: Incarnation) -> Option<Duration> {
        let name = (group.clone(), id.clone());
        let (_, expires) =
            *self.incarnations.get(&name).filter(|latest| latest.0 == incarnation)?;
        self.incarnations.remove(&name);
        Some(expires)
    }

    fn take(&mut self, state: &WorldState, event: &Event) {
        match event {
            Event::Granted { key, owner, token, .. } => {
                if let Some((group, _)) = key.as_str().split_once("/planner/") {
                    self.planners.insert((group.into(), *token), owner.clone());
                }
            }
            Event::Joined { group, id, incarnation } => {
                let latest = (*incarnation, state.wall() + state.timing.ttl);
                self.incarnations.insert((group.clone(), id.clone()), latest);
            }
            Event::Beat { group, id, incarnation, ttl } => {
                let latest = self.incarnations.get_mut(&(group.clone(), id.clone()));
                if let Some(latest) = latest.filter(|latest| latest.0 == *incarnation) {
                    latest.1 = state.wall() + *ttl;
                }
            }
            Event::Ended { group, id, incarnation, .. } => {
                self.end(group, id, *incarnation);
            }
            Event::MemoryLost { .. } => self.incarnations.clear(),
            _ => {}
        }
    }
}

impl Invariant for OutageGrace {
    fn name(&self) -> &'static str {
        "OUTAGE-GRACE"
    }

    fn observe(&mut self, state: &WorldState, observation: &Observation) -> Verdict {
        match observation {
            Observation::Fault(Class::StoreOutage, _) => {
                let going_on = self.outage.is_some_and(|outage| outage.ended.is_none());
                if !going_on {
                    self.outage =
                        Some(Outage { began: state.now, wall: state.wall(), ended: None });
                }
            }
            Observation::Healed(Class::StoreOutage, _) => {
                if let Some(outage) = &mut self.outage {
                    outage.ended = Some(state.now);
                }
            }
            Observation::Fault(Class::ClockJump, Some(host)) => {
                self.jumped.insert(*host, state.now);
            }
            Observation::WallSet(..0) => {
                for (_, expires) in self.incarnations.values_mut() {
                    state.shorten(expires, state.timing.ttl);
                }
            }
            Observation::Store(event) => self.take(state, event),
            Observation::Swapped(swap) => return self.swapped(state, swap),
            _ => {}
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::super::kit::{Stage, document, joined, swapped};
    use super::*;

    /// Builds a swap in which `m0` marks `m1` as ended, `after` seconds after a 12 s outage.
    fn declared_ended(after: u64) -> (Stage, Observation) {
        let mut stage = Stage::new(OutageGrace::default());
        stage.ok(joined(1, 1));
        stage.ok(Observation::Store(Event::Granted {
            key: "g/planner/orders".into(),
            owner: MemberId::from("m0"),
            instance: coordinator_node::core::Instance::from_bytes([1; 16]),
            token: FencingToken::new(1),
            ttl: Duration::from_secs(10),
        }));
        stage.at(5).ok(Observation::Fault(Class::StoreOutage, None));
        stage.at(17).ok(Observation::Healed(Class::StoreOutage, None));
        stage.at(17 + after);
        let mut observation = swapped(None, document(5, &[Some((0, 5))]), &[0]);
        if let Observation::Swapped(swap) = &mut observation {
            swap.ended.push((MemberId::from("m1"), Incarnation::new(1)));
        }
        (stage, observation)
    }

    #[test]
    fn ending_a_member_during_the_grace_period_is_a_violation() {
        let (mut stage, observation) = declared_ended(1);
        stage.bad(observation);
        let (mut later, observation) = declared_ended(11);
        later.ok(observation);
    }

    #[test]
    fn planners_with_equal_tokens_are_distinguished_by_group() {
        let (mut stage, observation) = declared_ended(1);
        stage.ok(Observation::Store(Event::Granted {
            key: "other/planner/orders".into(),
            owner: MemberId::from("m9"),
            instance: coordinator_node::core::Instance::from_bytes([9; 16]),
            token: FencingToken::new(1),
            ttl: Duration::from_secs(10),
        }));
        stage.bad(observation);
    }

    #[test]
    fn a_member_already_ended_by_an_exempt_planner_is_ignored() {
        let (mut stage, observation) = declared_ended(1);
        let mut by_a_newcomer = observation.clone();
        if let Observation::Swapped(swap) = &mut by_a_newcomer {
            swap.next.planner = FencingToken::new(2);
        }
        stage.ok(by_a_newcomer);
        stage.ok(observation);
    }

    #[test]
    fn ending_a_replaced_incarnation_is_allowed() {
        let (mut stage, observation) = declared_ended(1);
        stage.ok(joined(1, 2));
        stage.ok(observation);
    }
}
