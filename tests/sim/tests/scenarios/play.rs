//! The scenario runner. It runs a few seeds per world with only the scenario's faults, and checks a
//! custom observer alongside the standard invariants.

use std::collections::BTreeMap;
use std::env;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use coordinator_sim::bounds::Timing;
use coordinator_sim::faults::Class;
use coordinator_sim::figures::Figures;
use coordinator_sim::invariants::{Invariant, Verdict};
use coordinator_sim::observation::Observation;
use coordinator_sim::report::command;
use coordinator_sim::run::{Plan, run_with};
use coordinator_sim::state::WorldState;
use coordinator_sim::worlds::{Kind, World};

/// Event counts, by name.
#[derive(Debug, Clone, Default)]
pub(crate) struct Counts(Arc<Mutex<BTreeMap<&'static str, u64>>>);

impl Counts {
    pub(crate) fn add(&self, what: &'static str) {
        let mut counts = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        *counts.entry(what).or_default() += 1;
    }

    fn all(&self) -> BTreeMap<&'static str, u64> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

/// A scenario-specific observer that counts events and reports violations.
type ObserveFn = Box<dyn FnMut(&WorldState, &Observation, &Counts) -> Verdict + Send>;

struct Watch {
    observe: ObserveFn,
    counts: Counts,
}

impl Invariant for Watch {
    fn name(&self) -> &'static str {
        "THE-SCENARIO-ITSELF"
    }

    fn observe(&mut self, state: &WorldState, observation: &Observation) -> Verdict {
        (self.observe)(state, observation, &self.counts)
    }
}

/// The minimum and maximum duration of faults.
type FaultDurations = fn(&Timing) -> (Duration, Duration);

/// The worlds and fault classes to run.
pub(crate) struct Scenario {
    kinds: Vec<Kind>,
    classes: Vec<Class>,
    seeds: usize,
    lasting: Option<FaultDurations>,
    fits: fn(&dyn World) -> bool,
}

impl Scenario {
    /// Creates a scenario that runs two seeds per world, with only these faults.
    pub(crate) fn of(kinds: &[Kind], classes: &[Class]) -> Self {
        Self {
            kinds: kinds.into(),
            classes: classes.into(),
            seeds: 2,
            lasting: None,
            fits: |_| true,
        }
    }

    /// Sets the number of seeds for each kind.
    pub(crate) fn seeds(mut self, seeds: usize) -> Self {
        self.seeds = seeds;
        self
    }

    /// Sets how long faults last.
    pub(crate) fn lasting(mut self, lasting: FaultDurations) -> Self {
        self.lasting = Some(lasting);
        self
    }

    /// Restricts the scenario to worlds that `fits` accepts.
    pub(crate) fn fitting(mut self, fits: fn(&dyn World) -> bool) -> Self {
        self.fits = fits;
        self
    }

    /// Runs the scenario. On a violation, fails the test and prints the command that replays the
    /// run.
    pub(crate) fn play<F>(&self, watch: impl Fn() -> F) -> Played
    where
        F: FnMut(&WorldState, &Observation, &Counts) -> Verdict + Send + 'static,
    {
        let mut played = Played::default();
        for kind in &self.kinds {
            for seed in self.seeds_of(*kind) {
                self.play_one(*kind, seed, Box::new(watch()), &mut played);
            }
        }
        for class in &self.classes {
            assert!(played.faults(*class) > 0, "no {class} took effect");
        }
        let counts = played.counts.all();
        println!("{} runs: {counts:?}, {:?}", played.runs, played.figures.faults);
        played
    }

    /// Returns the first seeds whose worlds match the filter.
    fn seeds_of(&self, kind: Kind) -> impl Iterator<Item = u64> {
        let more = env::var("COORDINATOR_SEEDS").ok();
        let more = more.and_then(|more| more.parse().ok());
        let seeds = more.unwrap_or(0).max(self.seeds);
        let fits = self.fits;
        let fitting = (0..).filter(move |seed| fits(&*kind.world(*seed)));
        fitting.take(seeds)
    }

    fn play_one(&self, kind: Kind, seed: u64, observe: ObserveFn, played: &mut Played) {
        let timing = kind.world(seed).timing();
        let plan = Plan {
            only: Some(kind),
            classes: Some(self.classes.clone()),
            lasting: self.lasting.map(|lasting| lasting(&timing)),
            ..Plan::new(seed)
        };
        let counts = played.counts.clone();
        let result = run_with(&plan, vec![Box::new(Watch { observe, counts })]).unwrap();
        if let Some(violation) = result.violation {
            panic!("{violation}\nreplay with: {}", command(&plan));
        }
        played.runs += 1;
        played.figures.add(&result.figures);
    }
}

/// The totals of all runs of a scenario.
#[derive(Debug, Default)]
pub(crate) struct Played {
    pub(crate) runs: u64,
    pub(crate) figures: Figures,
    counts: Counts,
}

impl Played {
    /// Returns how many faults of a class took effect.
    pub(crate) fn faults(&self, class: Class) -> u64 {
        self.figures.faults.get(&class).copied().unwrap_or(0)
    }

    /// Returns how often the scenario's observer counted this event.
    pub(crate) fn count(&self, what: &str) -> u64 {
        self.counts.all().get(what).copied().unwrap_or(0)
    }

    /// Asserts that the event occurred at least `minimum` times.
    pub(crate) fn at_least(&self, minimum: u64, what: &str) {
        let count = self.count(what);
        assert!(count >= minimum, "{what}: {count} times in {self:#?}");
    }
}

/// Returns an error unless the condition holds.
pub(crate) fn ensure(holds: bool, otherwise: impl FnOnce() -> String) -> Verdict {
    if holds { Ok(()) } else { Err(otherwise()) }
}
