//! Checks that every run reaches a good state, and computes how long that can take.
//!
//! The check removes the good states from the graph. If the rest has no cycles, every run returns
//! to a good state, and the longest remaining path is the worst-case recovery time. The only
//! fairness assumption is built into the model's actions: time doesn't advance while an event is
//! due.

use super::{Counterexample, Graph, Model};

/// The time from a state to the next good state, if known.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Wait {
    Unknown,
    /// The state is on the current path, so reaching it again indicates a cycle.
    Walked,
    /// A good state is reached within this many time units.
    Units(u16),
}

/// A state on the current path, and the longest wait found among the transitions explored so far.
struct Frame {
    state: u32,
    step: usize,
    longest: u16,
}

impl Graph {
    /// Returns the longest time that any run can go without reaching a good state.
    pub(super) fn longest_without<M: Model>(&self, model: &M) -> Result<u16, Counterexample> {
        let mut waits = vec![Wait::Unknown; self.origins.len()];
        let mut longest = 0;
        for start in 0..self.next_state() {
            if !self.good[start as usize] && waits[start as usize] == Wait::Unknown {
                let units = self.walk(start, &mut waits).map_err(|path| {
                    let broken = "livelock: a good state is never reached";
                    self.counterexample(model, path.from, &path.steps, broken)
                })?;
                longest = longest.max(units);
            }
        }
        Ok(longest)
    }

    /// Searches depth-first along all paths from `start` that avoid good states.
    fn walk(&self, start: u32, waits: &mut [Wait]) -> Result<u16, Cycle> {
        let mut path = vec![Frame::at(start)];
        waits[start as usize] = Wait::Walked;
        loop {
            let Some(frame) = path.last_mut() else {
                return Ok(0);
            };
            let Some(&(to, passes)) = self.steps_of(frame.state).get(frame.step) else {
                let (done, longest) = (frame.state, frame.longest);
                waits[done as usize] = Wait::Units(longest);
                path.pop();
                let Some(before) = path.last_mut() else {
                    return Ok(longest);
                };
                before.take(self, longest);
                continue;
            };
            if self.good[to as usize] {
                frame.longest = frame.longest.max(passes);
                frame.step += 1;
                continue;
            }
            match waits[to as usize] {
                Wait::Units(units) => frame.take(self, units),
                Wait::Walked => return Err(Cycle::around(&path, to)),
                Wait::Unknown => {
                    waits[to as usize] = Wait::Walked;
                    path.push(Frame::at(to));
                }
            }
        }
    }
}

impl Frame {
    const fn at(state: u32) -> Self {
        Self { state, step: 0, longest: 0 }
    }

    /// Records that the current step leads to a state that is `units` away from a good state.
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
    fn around(path: &[Frame], met: u32) -> Self {
        let around = path.iter().skip_while(|frame| frame.state != met);
        Self {
            from: met,
            steps: around.map(|frame| u16::try_from(frame.step).unwrap_or(u16::MAX)).collect(),
        }
    }
}
