use std::time::Duration;

use coordinator_memory::Event;

use super::{Invariant, Verdict, ensure};
use crate::bounds::Bound;
use crate::observation::Observation;
use crate::schedule::{Cadence, KEY, KEYSPACE, Saved};
use crate::state::{Phase, Process, WorldState};

/// A due time whose lease is kept runs, even if the store loses data. STARTS-ONCE makes that
/// exactly once.
///
/// Covers J6. A term is *established* once its leader has had the time to read the record without
/// being disturbed. From then on, it must not record a later due time as unknown, and whenever its
/// leader is undisturbed, the latest due time must have started. After the last fault, runs must
/// resume. Once the fleet has settled, every run must start on time, with its lease held in advance.
#[derive(Debug, Default)]
pub struct DueRunKept {
    term: Option<Term>,
    /// The member that each active fault affects, or `None` for all of them.
    faults: Vec<Option<usize>>,
    /// When each member was last disturbed.
    disturbed: Vec<Duration>,
    /// The latest due time that has started.
    started: Duration,
}

#[derive(Debug)]
struct Term {
    leader: Process,
    token: u64,
    renewed: Duration,
    loaded: Option<Duration>,
    /// The store's time when the term was established.
    established: Option<Duration>,
    /// Whether the leader has been asked to shut down, or has sent its release.
    is_ending: bool,
}

/// How long an undisturbed leader needs to read the store's clock after loading the record.
const READ_TIME: Duration = Duration::from_secs(1);

impl DueRunKept {
    fn track(&mut self, state: &WorldState, observation: &Observation) {
        self.disturbed.resize(state.hosts.len(), Duration::ZERO);
        match observation {
            Observation::Fault(_, host) => self.faults.push(*host),
            Observation::Runs(_, due, _) => self.started = self.started.max(*due),
            Observation::Asked(process) => {
                if let Some(term) = self.term.as_mut().filter(|it| it.leader == *process) {
                    term.is_ending = true;
                }
            }
            // After data loss, the release may find no lease, and a late renewal then restores it.
            Observation::Releases(key, token) if key.as_str() == KEY => {
                if let Some(term) = self.term.as_mut().filter(|it| it.token == token.get()) {
                    term.is_ending = true;
                }
            }
            Observation::Store(event) => self.track_term(state, event),
            _ => {}
        }
        for (host, disturbed) in self.disturbed.iter_mut().enumerate() {
            if self.faults.iter().any(|it| it.is_none_or(|it| it == host)) {
                *disturbed = state.now;
            }
        }
        if let Observation::Healed(_, host) = observation
            && let Some(at) = self.faults.iter().position(|it| it == host)
        {
            self.faults.swap_remove(at);
        }
    }

    fn track_term(&mut self, state: &WorldState, event: &Event) {
        match (event, &mut self.term) {
            (Event::Granted { key, owner, token, .. }, term) if key.as_str() == KEY => {
                let hosts = state.hosts.iter().enumerate();
                let mut processes =
                    hosts.map(|(host, it)| Process { host, generation: it.generation });
                let leader = processes.find(|it| state.id(*it) == Some(owner));
                *term = leader.map(|leader| Term {
                    leader,
                    token: token.get(),
                    renewed: state.now,
                    loaded: None,
                    established: None,
                    is_ending: false,
                });
            }
            (Event::Renewed { key, token, .. }, Some(term))
                if (key.as_str(), token.get()) == (KEY, term.token) =>
            {
                term.renewed = state.now;
            }
            (Event::Released { key, token, .. }, Some(term))
                if (key.as_str(), token.get()) == (KEY, term.token) =>
            {
                self.term = None;
            }
            (Event::Loaded { keyspace, token, .. }, Some(term))
                if (keyspace.as_str(), token.get()) == (KEYSPACE, term.token) =>
            {
                term.loaded.get_or_insert(state.now);
            }
            _ => {}
        }
    }

    fn check_term(&mut self, state: &WorldState, cadence: Cadence) -> Verdict {
        let Some(term) = &mut self.term else {
            return Ok(());
        };
        let recovery = Bound::new()
            .and("a request in flight", state.timing.request)
            .and("its retry", 2 * READ_TIME);
        let calm = state.awake_since(term.leader, self.disturbed[term.leader.host]);
        // A leader that has lost its lease no longer renews it.
        let is_renewed = state.since(term.renewed) < state.timing.ttl / 2;
        if term.is_ending || calm < recovery.total() || !is_renewed {
            return Ok(());
        }
        if term.loaded.is_some_and(|at| state.since(at) >= READ_TIME) {
            term.established.get_or_insert(state.wall());
        }
        let due = cadence.overdue(state.wall());
        let is_kept = term.established.is_some_and(|at| at < due);
        let is_excused = is_superseded(state, cadence, calm.saturating_sub(recovery.total()));
        ensure(!is_kept || is_excused || self.started >= due, || {
            let leader = term.leader;
            format!("{leader} has kept the lease, but hasn't started the run due at {due:?}")
        })
    }

    fn check_record(&self, saved: &Saved) -> Verdict {
        let term = self.term.as_ref().filter(|it| it.token == saved.token);
        let Some(established) = term.and_then(|it| it.established) else {
            return Ok(());
        };
        let mut unknown = saved.history.iter().filter(|it| it.1 == "unknown");
        match unknown.find(|it| *it.0.end() > established) {
            Some((dues, _)) => Err(format!("the leader kept the lease, but gave up {dues:?}")),
            None => Ok(()),
        }
    }

    fn check_fleet(&self, state: &WorldState, cadence: Cadence) -> Verdict {
        let (wall, lasted) = (state.wall(), state.since(state.phase_began));
        let due = cadence.overdue(wall);
        let recovery = state.timing.elected_within();
        let recovery = recovery.and("the next due time", 2 * cadence.period);
        // A settled fleet goes through one short outage.
        let outage = self.disturbed.iter().max().filter(|at| **at > state.phase_began);
        let calm = outage.map_or(Duration::MAX, |at| state.since(*at));
        let after_outage = Bound::new()
            .and("a request in flight", state.timing.request)
            .and("a lease request in flight", state.timing.ttl / 3)
            .and("their retries", 2 * READ_TIME);
        let must_run = match state.phase {
            Phase::Healed => lasted > recovery.total(),
            Phase::Settled => calm
                .checked_sub(after_outage.total())
                .is_some_and(|recovered| !is_superseded(state, cadence, recovered)),
            Phase::Faulty | Phase::Closing | Phase::Over => false,
        };
        ensure(!must_run || self.started >= due, || {
            format!("the run due at {due:?} hasn't started in a healthy fleet")
        })?;
        let next = cadence.latest(wall) + cadence.period;
        let lead = state.timing.ttl.min(cadence.period / 3).mul_f64(0.8);
        let is_calm = calm > after_outage.total() + cadence.period;
        let must_hold = state.phase == Phase::Settled && is_calm && wall + lead >= next;
        ensure(!must_hold || self.term.is_some(), || {
            format!("nobody holds the lease, and a run is due at {next:?}")
        })
    }
}

/// Returns whether the next due time had arrived before the recovery that ended `recovered` ago. Only
/// the latest due time runs after a delay (J4), and that one may still be waiting for its jitter.
fn is_superseded(state: &WorldState, cadence: Cadence, recovered: Duration) -> bool {
    let wall = state.wall();
    wall.saturating_sub(recovered) >= cadence.overdue(wall) + cadence.period
}

impl Invariant for DueRunKept {
    fn name(&self) -> &'static str {
        "DUE-RUN-KEPT"
    }

    fn observe(&mut self, state: &WorldState, observation: &Observation) -> Verdict {
        let Some(cadence) = state.timing.schedule else {
            return Ok(());
        };
        self.track(state, observation);
        if let Observation::Sample = observation {
            self.check_term(state, cadence)?;
            return self.check_fleet(state, cadence);
        }
        Saved::from(observation)?.map_or(Ok(()), |saved| self.check_record(&saved))
    }
}

#[cfg(test)]
mod tests {
    use coordinator_node::core::{FencingToken, Instance, ShardId};

    use super::super::kit::{Stage, m};
    use super::*;
    use crate::faults::Class;
    use crate::schedule::kit::{CADENCE, due, saved};

    const TOKEN: FencingToken = FencingToken::new(1);

    fn stage() -> Stage {
        let mut stage = Stage::new(DueRunKept::default());
        stage.state.timing.schedule = Some(CADENCE);
        stage.ok(Observation::Runs(m(0), due(0), 1));
        stage
    }

    fn renewed() -> Observation {
        Observation::Store(Event::Renewed {
            key: KEY.into(),
            owner: "m0".into(),
            token: TOKEN,
            ttl: Duration::from_secs(10),
        })
    }

    /// Establishes a term before the run that is due at 30 s.
    fn hold(stage: &mut Stage) {
        stage.at(18).ok(Observation::Store(Event::Granted {
            key: KEY.into(),
            owner: "m0".into(),
            instance: Instance::from_bytes([1; 16]),
            token: TOKEN,
            ttl: Duration::from_secs(10),
        }));
        stage.ok(Observation::Store(Event::Loaded {
            group: "g".into(),
            keyspace: KEYSPACE.into(),
            shard: ShardId::new(0),
            token: TOKEN,
            position: None,
        }));
        stage.at(20).ok(Observation::Sample);
    }

    #[test]
    fn only_a_new_leader_may_give_up_a_run() {
        let mut stage = stage();
        hold(&mut stage);
        stage.at(32).ok(saved(2, 30, &[(30, "unknown")]));
        stage.bad(saved(1, 30, &[(30, "unknown")]));
    }

    #[test]
    fn an_undisturbed_leader_that_does_not_start_the_run_is_a_violation() {
        let mut stage = stage();
        hold(&mut stage);
        stage.ok(Observation::Fault(Class::StoreOutage, None));
        stage.at(40).ok(renewed());
        stage.ok(Observation::Sample);
        stage.ok(Observation::Healed(Class::StoreOutage, None));
        stage.at(50).ok(renewed());
        stage.bad(Observation::Sample);
        stage.ok(Observation::Runs(m(0), due(30), 1));
        stage.ok(Observation::Sample);
    }

    #[test]
    fn a_late_renewal_does_not_continue_a_term_that_its_leader_has_released() {
        let mut stage = stage();
        hold(&mut stage);
        stage.ok(Observation::Releases(KEY.into(), FencingToken::new(2)));
        stage.at(50).ok(renewed());
        stage.bad(Observation::Sample);
        stage.ok(Observation::Releases(KEY.into(), TOKEN));
        stage.ok(renewed());
        stage.ok(Observation::Sample);
    }

    #[test]
    fn a_run_may_be_skipped_if_the_next_is_due_before_the_leader_recovers() {
        let mut stage = stage();
        hold(&mut stage);
        stage.ok(Observation::Fault(Class::StoreOutage, None));
        (stage.at(55)).ok(Observation::Healed(Class::StoreOutage, None));
        stage.at(66).ok(renewed());
        stage.ok(Observation::Sample);
        stage.at(69).bad(Observation::Sample);
    }

    #[test]
    fn a_settled_fleet_must_hold_the_lease_in_advance_and_start_the_run() {
        let mut stage = stage();
        stage.ok(Observation::Settles);
        stage.at(15).ok(Observation::Sample);
        stage.at(25).bad(Observation::Sample);
        stage.at(35).ok(Observation::Sample);
        stage.at(40).bad(Observation::Sample);
    }
}
