use super::{Invariant, Verdict, ensure};
use crate::observation::Observation;
use crate::state::{Access, WorldState};

/// While a writer trusts a read-write lock, no reader or other writer does.
///
/// Covers Q5. Checked whenever the lock is acquired.
#[derive(Debug, Default)]
pub struct WriterExclusive;

impl Invariant for WriterExclusive {
    fn name(&self) -> &'static str {
        "WRITER-EXCLUSIVE"
    }

    fn observe(&mut self, state: &WorldState, observation: &Observation) -> Verdict {
        if !matches!(observation, Observation::Admitted(..)) {
            return Ok(());
        }
        let (writers, readers) = (state.holders(Access::Write), state.holders(Access::Read));
        ensure(writers == 0 || writers + readers == 1, || {
            format!("the lock is trusted by {writers} writers and {readers} readers")
        })
    }
}

#[cfg(test)]
mod tests {
    use super::super::kit::Stage;
    use super::*;

    #[test]
    fn only_readers_can_share_the_lock() {
        for first in [Access::Read, Access::Write] {
            for second in [Access::Read, Access::Write] {
                let mut stage = Stage::new(WriterExclusive);
                stage.acquire(0, first).unwrap();
                let both_read = [first, second] == [Access::Read; 2];
                assert_eq!(stage.acquire(1, second).is_ok(), both_read);
            }
        }
    }
}
