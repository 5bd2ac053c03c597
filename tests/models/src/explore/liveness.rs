//! Whether good states are always reached, and how soon.
//!
//! Remove the good states. If the remaining graph has no cycle, every run reaches a good state
//! again, and the longest remaining path is the longest time without one. The only fairness assumed
//! is in the model's own actions: time does not advance while something is due.

use super::{Counterexample, Graph, Model};

/// The time from a state to the next good one, as far as it is known.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Wait {
    Unknown,
    /// On the current path. Reaching it again means a cycle.
    Walked,
    /// At most this many units.
    Units(u16),
}

/// A state on the current path, with the result of its steps so far.
struct Stop {
    state: u32,
    step: usize,
    longest: u16,
}

impl Graph {
    /// The longest time without a good state.
    pub(super) fn longest_without<M: Model>(&self, model: &M) -> Result<u16, Counterexample> {
        let mut waits = vec![Wait::Unknown; self.origins.len()];
        let mut longest = 0;
        for start in 0..self.next_state() {
            if !self.good[start as usize] && waits[start as usize] == Wait::Unknown {
                let units = self.walk(start, &mut waits).map_err(|way| {
                    let broken = "it can go on for ever without a good state";
                    self.counterexample(model, way.from, &way.steps, broken)
                })?;
                longest = longest.max(units);
            }
        }
        Ok(longest)
    }

    /// Walks, depth first, all paths from `start` that contain no good state.
    fn walk(&self, start: u32, waits: &mut [Wait]) -> Result<u16, Cycle> {
        let mut way = vec![Stop::at(start)];
        waits[start as usize] = Wait::Walked;
        loop {
            let Some(stop) = way.last_mut() else {
                return Ok(0);
            };
            let Some(&(to, passes)) = self.steps_of(stop.state).get(stop.step) else {
                let (done, longest) = (stop.state, stop.longest);
                waits[done as usize] = Wait::Units(longest);
                way.pop();
                let Some(before) = way.last_mut() else {
                    return Ok(longest);
                };
                before.take(self, longest);
                continue;
            };
            if self.good[to as usize] {
                stop.longest = stop.longest.max(passes);
                stop.step += 1;
                continue;
            }
            match waits[to as usize] {
                Wait::Units(units) => stop.take(self, units),
                Wait::Walked => return Err(Cycle::around(&way, to)),
                Wait::Unknown => {
                    waits[to as usize] = Wait::Walked;
                    way.push(Stop::at(to));
                }
            }
        }
    }
}

impl Stop {
    const fn at(state: u32) -> Self {
        Self {
            state,
            step: 0,
            longest: 0,
        }
    }

    /// Records that the current step leads to a state that needs `units` more.
    fn take(&mut self, graph: &Graph, units: u16) {
        let (_, passes) = graph.steps_of(self.state)[self.step];
        self.longest = self.longest.max(units.saturating_add(passes));
        self.step += 1;
    }
}

/// A cycle: its first state and its steps.
struct Cycle {
    from: u32,
    steps: Vec<u16>,
}

impl Cycle {
    fn around(way: &[Stop], met: u32) -> Self {
        let around = way.iter().skip_while(|stop| stop.state != met);
        Self {
            from: met,
            steps: around
                .map(|stop| u16::try_from(stop.step).unwrap_or(u16::MAX))
                .collect(),
        }
    }
}
