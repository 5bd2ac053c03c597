//! Visits every reachable state of a model. The search is breadth-first, so it finds the shortest
//! counterexample.
//!
//! States are identified by their digests. Only the frontier holds complete states; for the rest,
//! the search keeps the parent and the action that led there. It also records the transition graph
//! for the liveness check.

mod liveness;

use std::collections::{HashMap, VecDeque};
use std::fmt::{self, Debug};
use std::hash::{DefaultHasher, Hash, Hasher as _};

/// Returns the [digest](Model::digest) of a state that can be hashed.
pub(crate) fn digest_of(state: &impl Hash) -> u128 {
    let half = |salt: u8| {
        let mut hasher = DefaultHasher::new();
        (salt, state).hash(&mut hasher);
        u128::from(hasher.finish())
    };
    half(0) << 64 | half(1)
}

/// A system that advances in discrete steps.
pub trait Model {
    /// The complete state at one instant.
    type State: Clone;
    /// One possible step.
    type Action: Clone + Debug;

    /// Returns the initial state.
    fn start(&self) -> Self::State;

    /// Returns the enabled actions. Every state must have at least one.
    fn actions(&self, state: &Self::State) -> Vec<Self::Action>;

    /// Applies an action.
    ///
    /// # Errors
    /// Returns a description of the violated property.
    fn act(&self, state: &mut Self::State, action: &Self::Action) -> Result<(), String>;

    /// Returns a hash that identifies the state. States with equal digests must behave identically.
    fn digest(&self, state: &Self::State) -> u128;

    /// Returns whether this is a good state, which every run must reach infinitely often.
    fn is_good(&self, state: &Self::State) -> bool;

    /// Returns how many time units the action takes.
    fn passes(&self, action: &Self::Action) -> u16;

    /// Formats an action as a trace line.
    fn describe(&self, _state: &Self::State, action: &Self::Action) -> String {
        format!("{action:?}")
    }
}

/// Statistics from a completed search.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Explored {
    /// The number of steps taken.
    pub steps: usize,
    /// The number of distinct states.
    pub states: usize,
    /// The number of good states.
    pub good: usize,
    /// The number of actions from the initial state to the furthest one.
    pub depth: usize,
    /// The longest time, in units, that any run spends outside the good states.
    pub longest_without: u16,
}

/// A run that violates a property.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Counterexample {
    /// The violated property.
    pub property: String,
    /// The actions that lead to the violation.
    pub trace: Vec<String>,
}

impl fmt::Display for Counterexample {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}, after {} actions:", self.property, self.trace.len())?;
        for (at, action) in (1..).zip(&self.trace) {
            writeln!(f, "{at:>4}. {action}")?;
        }
        Ok(())
    }
}

/// How a state was first reached.
#[derive(Debug, Clone, Copy)]
struct Origin {
    parent: u32,
    /// The index of the action in the parent state's action list.
    action: u16,
    depth: u16,
}

/// The states that were reached, and the transitions between them.
struct Graph {
    origins: Vec<Origin>,
    good: Vec<bool>,
    /// The offset of each state's steps in `steps`, plus a final end offset.
    first_step: Vec<usize>,
    /// The target state and duration of each action.
    steps: Vec<(u32, u16)>,
}

/// Visits every state of a model, up to `max` states, and checks its properties.
///
/// # Errors
/// Returns a shortest run that violates a safety property. If there is none, returns any run that
/// never reaches a good state. Exceeding `max` is also an error because the search would be
/// incomplete.
pub fn explore<M: Model>(model: &M, max: usize) -> Result<Explored, Counterexample> {
    let graph = visit(model, max)?;
    let longest_without = graph.longest_without(model)?;
    Ok(Explored {
        steps: graph.steps.len(),
        states: graph.origins.len(),
        good: graph.good.iter().filter(|good| **good).count(),
        depth: graph.origins.last().map_or(0, |last| usize::from(last.depth)),
        longest_without,
    })
}

fn visit<M: Model>(model: &M, max: usize) -> Result<Graph, Counterexample> {
    let start = model.start();
    let mut known = HashMap::from([(model.digest(&start), 0_u32)]);
    let mut graph = Graph::new(model.is_good(&start));
    let mut frontier = VecDeque::from([start]);
    let mut at = 0_u32;
    while let Some(state) = frontier.pop_front() {
        let actions = model.actions(&state);
        if actions.is_empty() {
            return Err(graph.counterexample(model, at, &[], "deadlock: no action is enabled"));
        }
        for (number, action) in (0_u16..).zip(&actions) {
            let mut next = state.clone();
            if let Err(broken) = model.act(&mut next, action) {
                return Err(graph.counterexample(model, at, &[number], &broken));
            }
            let new = graph.next_state();
            let to = *known.entry(model.digest(&next)).or_insert(new);
            graph.steps.push((to, model.passes(action)));
            if to == new {
                if graph.origins.len() >= max {
                    let broken = format!("more than {max} states");
                    return Err(graph.counterexample(model, at, &[number], &broken));
                }
                graph.enter(at, number, model.is_good(&next));
                frontier.push_back(next);
            }
        }
        graph.first_step.push(graph.steps.len());
        at += 1;
    }
    Ok(graph)
}

impl Graph {
    fn new(good: bool) -> Self {
        Self {
            origins: vec![Origin { parent: 0, action: 0, depth: 0 }],
            good: vec![good],
            first_step: vec![0],
            steps: Vec::new(),
        }
    }

    /// Returns the index for the next new state. The state limit is reached long before the index
    /// can overflow.
    fn next_state(&self) -> u32 {
        u32::try_from(self.origins.len()).unwrap_or(u32::MAX)
    }

    fn enter(&mut self, parent: u32, action: u16, good: bool) {
        let depth = self.origins[parent as usize].depth.saturating_add(1);
        self.origins.push(Origin { parent, action, depth });
        self.good.push(good);
    }

    fn steps_of(&self, state: u32) -> &[(u32, u16)] {
        let at = state as usize;
        &self.steps[self.first_step[at]..self.first_step[at + 1]]
    }

    /// Replays the run to `state`, followed by `then`, to produce a trace.
    fn counterexample<M: Model>(
        &self,
        model: &M,
        state: u32,
        then: &[u16],
        broken: &str,
    ) -> Counterexample {
        let mut numbers: Vec<u16> = then.iter().rev().copied().collect();
        let mut at = state;
        while at != 0 {
            let origin = self.origins[at as usize];
            numbers.push(origin.action);
            at = origin.parent;
        }
        let mut state = model.start();
        let mut trace = Vec::new();
        for number in numbers.into_iter().rev() {
            let actions = model.actions(&state);
            // States with the same digest must list the same actions, or the trace ends early.
            let Some(action) = actions.get(usize::from(number)) else {
                break;
            };
            trace.push(model.describe(&state, action));
            if model.act(&mut state, action).is_err() {
                break;
            }
        }
        Counterexample { property: broken.to_owned(), trace }
    }
}
