use std::collections::BTreeMap;
use std::time::Duration;

use coordinator_memory::Event;
use coordinator_node::core::{Key, MemberId};

use super::{Invariant, Verdict, that};
use crate::state::{Hold, WorldState, HoldKind};
use crate::observation::Observation;

/// Trust in a lease ends before the lease does, by true time and the store's wall clock.
///
/// T1, T2, T3, T4, T5, S3, I6; E5, E12, H5, M4. Checked at every start of work and every sample:
/// for each trusted guard, the lease that the store last granted or renewed under its token has not
/// expired. For a shard, that lease is the owner's membership as of its last heartbeat. Later data
/// loss in the store does not change this.
#[derive(Debug, Default)]
pub struct TrustWithinLease {
    /// The expiry and the TTL of each grant.
    leases: BTreeMap<(Key, u64), (Duration, Duration)>,
    members: BTreeMap<MemberId, Duration>,
    /// The expiry times that the store had promised when it lost its data. It may have recorded
    /// earlier ones since, but its quarantine outlasts these (I2).
    forgotten: BTreeMap<MemberId, Duration>,
}

impl TrustWithinLease {
    fn end_of(&self, state: &WorldState, hold: &Hold) -> Option<Duration> {
        match &hold.kind {
            HoldKind::Lease(key) => self.leases.get(&(key.clone(), hold.token)).map(|it| it.0),
            HoldKind::Shard { .. } | HoldKind::Part { .. } => {
                let process = hold.process;
                let name = state.hosts[process.host].names.get(&process.generation)?;
                self.members.get(name).max(self.forgotten.get(name)).copied()
            }
            HoldKind::Vote => Some(Duration::MAX),
        }
    }

    fn check(&self, state: &WorldState) -> Verdict {
        let wall = state.wall();
        for (_, hold) in state.open_holds().filter(|(_, hold)| hold.is_trusted()) {
            let ends = self.end_of(state, hold);
            that(ends.is_some_and(|ends| wall < ends), || {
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

    fn see(&mut self, state: &WorldState, seen: &Observation) -> Verdict {
        match seen {
            Observation::Store(
                Event::Granted {
                    key, token, ttl, ..
                }
                | Event::Renewed {
                    key, token, ttl, ..
                },
            ) => {
                let place = (key.clone(), token.get());
                self.leases.insert(place, (state.wall() + *ttl, *ttl));
                Ok(())
            }
            Observation::Store(Event::Joined { id, .. }) => {
                self.forgotten.remove(id);
                self.members
                    .insert(id.clone(), state.wall() + state.timing.ttl);
                Ok(())
            }
            Observation::Store(Event::Beat { id, ttl, .. }) => {
                self.members.insert(id.clone(), state.wall() + *ttl);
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
            Observation::Begins(_) | Observation::Sample => self.check(state),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::kit::{Stage, beat, granted, joined, lost, memory_lost, renewed};
    use super::*;

    #[test]
    fn a_leader_that_trusts_on_is_a_violation() {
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
    fn an_owner_that_trusts_longer_than_its_membership_is_a_violation() {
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
    fn a_stale_heartbeat_after_a_fail_over_takes_no_promise_back() {
        let mut stage = Stage::new(TrustWithinLease::default());
        stage.ok(joined(0, 1));
        let hold = stage.owner(0, 1);
        stage.ok(Observation::Begins(hold));
        stage.at(5).ok(beat(0, 1));
        stage.ok(memory_lost());
        // The replica has only the join.
        let mut stale = beat(0, 1);
        if let Observation::Store(Event::Beat { ttl, .. }) = &mut stale {
            *ttl = Duration::from_secs(5);
        }
        stage.ok(stale);
        stage.at(14).ok(Observation::Sample);
        stage.at(15).bad(Observation::Sample);
    }
}
