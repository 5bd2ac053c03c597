use super::{Invariant, Verdict, ensure};
use crate::observation::Observation;
use crate::state::{Access, WorldState};

/// A semaphore never has more trusted permits than its limit. If processes disagree, the largest
/// limit applies.
///
/// Covers Q1. Checked whenever a permit is acquired.
#[derive(Debug, Default)]
pub struct PermitsBounded;

impl Invariant for PermitsBounded {
    fn name(&self) -> &'static str {
        "PERMITS-BOUNDED"
    }

    fn observe(&mut self, state: &WorldState, observation: &Observation) -> Verdict {
        let Observation::Admitted(request, _) = observation else {
            return Ok(());
        };
        let access @ Access::Permit { limit } = state.requests[*request].access else {
            return Ok(());
        };
        let permits = state.holders(access);
        ensure(permits <= usize::from(limit), || {
            format!("{permits} permits are trusted; the limit is {limit}")
        })
    }
}

#[cfg(test)]
mod tests {
    use super::super::kit::{Stage, lost};
    use super::*;

    #[test]
    fn only_trusted_permits_count_toward_the_limit() {
        let (mut stage, permit) = (Stage::new(PermitsBounded), Access::Permit { limit: 2 });
        let first = stage.acquire(0, permit).unwrap();
        stage.acquire(1, permit).unwrap();
        stage.ok(lost(first));
        stage.acquire(2, permit).unwrap();
        stage.acquire(0, permit).unwrap_err();
    }
}
