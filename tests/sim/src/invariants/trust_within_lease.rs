use std::collections::BTreeMap;
use std::time::Duration;

use coordinator_memory::Event;
use coordinator_node::core::{Incarnation, Key, MemberId};

use super::{Invariant, Verdict, ensure};
use crate::observation::Observation;
use crate::state::{Hold, HoldKind, WorldState};

/// A trust window ends before its lease expires on the store's wall clock.
///
/// Covers T1, T2, T3, T4, T5, S3, I6; E5, E12, H5, M4. Checked whenever work starts and at every
/// sample: every trusted guard must have an unexpired lease, based on the store's last grant or
/// renewal under the guard's token. For a shard, that lease is the owner's membership as of its
/// last heartbeat. Later data loss in the store does not affect the check. When work starts, the
/// lease must also cover its whole trust window, because every later renewal could fail.
#[derive(Debug, Default)]
pub struct TrustWithinLease {
    /// The expiry and the TTL of each grant.
    leases: BTreeMap<(Key, u64), (Duration, Duration)>,
    members: BTreeMap<MemberId, Duration>,
    /// The incarnation of each member's latest join.
    joined: BTreeMap<MemberId, Incarnation>,
    /// The expiry times in effect when the store lost its data. The store may have recorded earlier
    /// times since then, but its quarantine lasts until the original ones have passed (I2).
    forgotten: BTreeMap<MemberId, Duration>,
}

impl TrustWithinLease {
    fn end_of(&self, state: &WorldState, hold: &Hold) -> Option<Duration> {
        match &hold.kind {
            HoldKind::Lease(key) => self.leases.get(&(key.clone(), hold.token)).map(|it| it.0),
            HoldKind::Shard { .. } | HoldKind::Item | HoldKind::Part { .. } => {
                let process = hold.process;
                let name = state.hosts[process.host].names.get(&process.generation)?;
                self.members.get(name).max(self.forgotten.get(name)).copied()
            }
            HoldKind::Vote => Some(Duration::MAX),
        }
    }

    fn check_window(&self, state: &WorldState, hold: &Hold) -> Verdict {
        let left = self.end_of(state, hold).unwrap_or_default().saturating_sub(state.wall());
        ensure(hold.initial_trust <= left, || {
            let (process, what, token, trust) =
                (hold.process, &hold.what, hold.token, hold.initial_trust);
            format!(
                "{process} trusts {what} #{token} for {trust:?}, but its lease ends in {left:?}"
            )
        })
    }

    fn check(&self, state: &WorldState) -> Verdict {
        let wall = state.wall();
        for (_, hold) in state.open_holds().filter(|(_, hold)| hold.is_trusted()) {
            let ends = self.end_of(state, hold);
            ensure(ends.is_some_and(|ends| wall < ends), || {
                let over = ends.map_or(Duration::MAX, |ends| wall.saturating_sub(ends));
                let (process, what, token) = (hold.process, &hold.what, hold.token);
                format!("{process} trusts {what} #{token}, whose lease ended {over:?} ago")
            })?;
        }
        Ok(())
    }
}

impl Invariant for TrustWithinLease {
    fn name(&self) -> &'static str {
        "TRUST-WITHIN-LEASE"
    }

    fn observe(&mut self, state: &WorldState, observation: &Observation) -> Verdict {
        match observation {
            Observation::Store(
                Event::Granted { key, token, ttl, .. } | Event::Renewed { key, token, ttl, .. },
            ) => {
                let place = (key.clone(), token.get());
                self.leases.insert(place, (state.wall() + *ttl, *ttl));
                Ok(())
            }
            Observation::Store(Event::Joined { id, incarnation, .. }) => {
                self.joined.insert(id.clone(), *incarnation);
                self.forgotten.remove(id);
                self.members.insert(id.clone(), state.wall() + state.timing.ttl);
                Ok(())
            }
            Observation::Store(Event::Beat { id, incarnation, ttl, .. }) => {
                // A failover can bring back an earlier incarnation, which expires on its own.
                let is_earlier = self.joined.get(id).is_some_and(|latest| incarnation < latest);
                let current = self.members.get(id).copied().filter(|_| is_earlier);
                let ends = (state.wall() + *ttl).max(current.unwrap_or_default());
                self.members.insert(id.clone(), ends);
                Ok(())
            }
            Observation::Store(Event::MemoryLost { .. }) => {
                for (id, ends) in &self.members {
                    let promised = self.forgotten.entry(id.clone()).or_default();
                    *promised = (*promised).max(*ends);
                }
                Ok(())
            }
            Observation::WallSet(..0) => {
                for (ends, ttl) in self.leases.values_mut() {
                    state.shorten(ends, *ttl);
                }
                for ends in self.members.values_mut() {
                    state.shorten(ends, state.timing.ttl);
                }
                Ok(())
            }
            Observation::Begins(id) => {
                self.check(state)?;
                self.check_window(state, &state.holds[*id])
            }
            Observation::Sample => self.check(state),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::kit::{Stage, beat, data_lost, granted, joined, lost, renewed};
    use super::*;

    #[test]
    fn trusting_an_expired_lease_is_a_violation() {
        let mut stage = Stage::new(TrustWithinLease::default());
        stage.ok(granted(0, 1));
        let hold = stage.leader(0, 1);
        stage.ok(Observation::Begins(hold));
        stage.at(9).ok(renewed(0, 1));
        stage.at(18).ok(Observation::Sample);
        stage.at(19).bad(Observation::Sample);
        stage.ok(lost(hold));
        stage.ok(Observation::Sample);
    }

    #[test]
    fn a_window_that_would_outlast_its_lease_is_a_violation() {
        let mut stage = Stage::new(TrustWithinLease::default());
        stage.ok(granted(0, 1));
        let hold = stage.leader(0, 1);
        stage.state.holds[hold].initial_trust = Duration::from_secs(9);
        stage.ok(Observation::Begins(hold));
        stage.at(2).bad(Observation::Begins(hold));
    }

    #[test]
    fn trusting_an_expired_membership_is_a_violation() {
        let mut stage = Stage::new(TrustWithinLease::default());
        stage.ok(joined(0, 1));
        let hold = stage.owner(0, 1);
        stage.ok(Observation::Begins(hold));
        stage.at(9).ok(beat(0, 1));
        stage.at(18).ok(Observation::Sample);
        stage.ok(Observation::WallSet(2_000));
        stage.bad(Observation::Sample);
    }

    #[test]
    fn a_late_heartbeat_of_an_earlier_incarnation_does_not_shorten_the_lease() {
        let mut stage = Stage::new(TrustWithinLease::default());
        stage.ok(joined(0, 2));
        let hold = stage.owner(0, 1);
        stage.ok(Observation::Begins(hold));
        stage.at(5).ok(beat(0, 2));
        let mut late = beat(0, 1);
        if let Observation::Store(Event::Beat { ttl, .. }) = &mut late {
            *ttl = Duration::from_secs(1);
        }
        stage.ok(late);
        stage.at(14).ok(Observation::Sample);
        stage.at(15).bad(Observation::Sample);
    }

    #[test]
    fn a_stale_heartbeat_after_failover_does_not_shorten_the_lease() {
        let mut stage = Stage::new(TrustWithinLease::default());
        stage.ok(joined(0, 1));
        let hold = stage.owner(0, 1);
        stage.ok(Observation::Begins(hold));
        stage.at(5).ok(beat(0, 1));
        stage.ok(data_lost());
        // The replica has only seen the join.
        let mut stale = beat(0, 1);
        if let Observation::Store(Event::Beat { ttl, .. }) = &mut stale {
            *ttl = Duration::from_secs(5);
        }
        stage.ok(stale);
        stage.at(14).ok(Observation::Sample);
        stage.at(15).bad(Observation::Sample);
    }
}
