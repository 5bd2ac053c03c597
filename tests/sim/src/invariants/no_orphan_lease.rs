use std::collections::BTreeMap;
use std::time::Duration;

use coordinator_memory::Event;
use coordinator_node::__private::LockLease;
use coordinator_node::core::{Key, MemberId};

use super::{Invariant, Verdict, ensure};
use crate::observation::Observation;
use crate::schedule;
use crate::state::{Hold, HoldKind, WorldState};

/// A lease without a holder is not kept alive, whether its acquire was canceled or its guard was
/// dropped.
///
/// Covers W4, W5, W6; E9, E19. Checked at every accepted renewal of an election or lock: its guard
/// exists, or was dropped at most
/// [`Timing::released_within`](crate::bounds::Timing::released_within) ago. If it never had a
/// guard, the grant must be no older than
/// [`Timing::unconfirmed_within`](crate::bounds::Timing::unconfirmed_within).
///
/// A renewal that the network held back says nothing about what its sender does now. It may keep
/// an unconfirmed grant alive, so it counts as a new grant.
#[derive(Debug, Default)]
pub struct NoOrphanLease {
    /// The token and time of the latest grant for each key.
    granted: BTreeMap<Key, (u64, Duration)>,
    guards: BTreeMap<(Key, u64), usize>,
}

impl NoOrphanLease {
    fn renewed(&self, state: &WorldState, key: &Key, owner: &MemberId, token: u64) -> Verdict {
        let guard = self.guards.get(&(key.clone(), token));
        let guard: Option<&Hold> = guard.map(|id| &state.holds[*id]);
        let idle_since = match guard {
            Some(hold) => hold.stopped,
            None => self
                .granted
                .get(key)
                .filter(|(granted, _)| *granted == token)
                .and_then(|(_, at)| unneeded_since(state, key, owner, *at)),
        };
        let Some(since) = idle_since else {
            return Ok(());
        };
        let bound = match guard {
            Some(_) => state.timing.released_within(),
            None => state.timing.unconfirmed_within(),
        };
        let idle = state.since(since);
        ensure(idle <= bound.total(), || {
            format!(
                "{key} #{token} was renewed after {idle:.1?} without a holder; the bound is \
                 {bound}"
            )
        })
    }
}

impl Invariant for NoOrphanLease {
    fn name(&self) -> &'static str {
        "NO-ORPHAN-LEASE"
    }

    fn observe(&mut self, state: &WorldState, observation: &Observation) -> Verdict {
        match observation {
            Observation::Begins(id) => {
                let hold = &state.holds[*id];
                if let HoldKind::Lease(key) = &hold.kind {
                    self.guards.insert((key.clone(), hold.token), *id);
                }
                Ok(())
            }
            Observation::Store(Event::Granted { key, token, .. }) if is_guarded(key) => {
                self.granted.insert(key.clone(), (token.get(), state.now));
                Ok(())
            }
            Observation::Store(Event::Renewed { key, token, .. }) if state.is_late_request => {
                self.granted.insert(key.clone(), (token.get(), state.now));
                Ok(())
            }
            Observation::Store(Event::Renewed { key, owner, token, .. }) if is_guarded(key) => {
                self.renewed(state, key, owner, token.get())
            }
            _ => Ok(()),
        }
    }
}

/// Returns when a lease without a guard stopped being needed. A request may hold a gate or part of
/// a multi-lock until it finishes, and its last renewal can arrive after its process has exited.
fn unneeded_since(
    state: &WorldState,
    key: &Key,
    owner: &MemberId,
    granted: Duration,
) -> Option<Duration> {
    let member = LockLease::parse(key, owner).map(|lease| lease.member);
    let earlier = state.requests.iter().take_while(|it| it.began <= granted);
    earlier
        .filter(|it| state.id(it.process) == member.as_ref())
        .filter(|it| state.is_alive(it.process) || it.finished.is_some())
        .try_fold(granted, |since, it| Some(since.max(it.finished?)))
}

/// Returns `false` for the leases of planners and schedules, whose guards aren't visible to the observer.
fn is_guarded(key: &Key) -> bool {
    !key.as_str().contains("/planner/") && key.as_str() != schedule::KEY
}

#[cfg(test)]
mod tests {
    use coordinator_node::core::{FencingToken, Instance};

    use super::super::kit::{Stage, granted, m, renewed};
    use super::*;
    use crate::state::Access;

    #[test]
    fn a_lease_that_is_renewed_without_a_guard_is_a_violation() {
        let mut stage = Stage::new(NoOrphanLease::default());
        stage.ok(granted(0, 5));
        stage.at(10).ok(renewed(0, 5));
        stage.at(34).ok(renewed(0, 5));
        stage.at(40).bad(renewed(0, 5));
    }

    #[test]
    fn a_late_renewal_restarts_the_bound() {
        let mut stage = Stage::new(NoOrphanLease::default());
        stage.ok(granted(0, 5));
        stage.state.is_late_request = true;
        stage.at(40).ok(renewed(0, 5));
        stage.state.is_late_request = false;
        stage.at(74).ok(renewed(0, 5));
        stage.at(80).bad(renewed(0, 5));
    }

    #[test]
    fn a_wait_counts_until_it_finishes_even_if_its_process_has_exited() {
        let key = Key::from("g/lock/a");
        let owner = MemberId::new("m0");
        let token = FencingToken::new(5);
        let ttl = Duration::from_secs(10);
        let renewal = || {
            Observation::Store(Event::Renewed {
                key: key.clone(),
                owner: owner.clone(),
                token,
                ttl,
            })
        };
        let mut stage = Stage::new(NoOrphanLease::default());
        stage.ok(Observation::Requests(m(0), Access::Locks));
        stage.ok(Observation::Store(Event::Granted {
            key: key.clone(),
            owner: owner.clone(),
            instance: Instance::from_bytes([1; 16]),
            token,
            ttl,
        }));
        stage.at(100).ok(renewal());
        stage.ok(Observation::Finishes(0));
        stage.ok(Observation::Ended(m(0)));
        stage.at(101).ok(renewal());
        stage.at(140).bad(renewal());
    }

    #[test]
    fn renewing_after_the_guard_is_dropped_is_a_violation() {
        let mut stage = Stage::new(NoOrphanLease::default());
        stage.ok(granted(0, 5));
        let hold = stage.leader(0, 5);
        stage.ok(Observation::Begins(hold));
        stage.at(100).ok(renewed(0, 5));
        stage.ok(Observation::Stops(hold));
        stage.at(101).ok(renewed(0, 5));
        stage.at(140).bad(renewed(0, 5));
    }
}
