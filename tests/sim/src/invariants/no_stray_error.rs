use super::{Invariant, Verdict};
use crate::state::WorldState;
use crate::observation::Observation;

/// No call fails with an error that is undocumented for the case, and nothing panics.
///
/// W5, H11; E7, E13, E14. Fails on every error that a world's work does not expect, and on every
/// task panic that is not deliberate.
#[derive(Debug, Default)]
pub struct NoStrayError;

impl Invariant for NoStrayError {
    fn name(&self) -> &'static str {
        "NO-STRAY-ERROR"
    }

    fn see(&mut self, _: &WorldState, seen: &Observation) -> Verdict {
        match seen {
            Observation::Errs(process, error) => Err(format!("{process}: {error}")),
            Observation::Panics(message) => Err(format!("a task panicked: {message}")),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::kit::{Stage, m};
    use super::*;

    #[test]
    fn an_error_and_a_panic_are_violations() {
        let mut stage = Stage::new(NoStrayError);
        stage.bad(Observation::Errs(m(0), "rejected".into()));
        stage.bad(Observation::Panics("index out of bounds".into()));
    }
}
