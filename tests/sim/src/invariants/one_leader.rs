use super::{Invariant, Verdict, ensure};
use crate::observation::Observation;
use crate::state::{HoldKind, WorldState};

/// Two members' trust windows for the same election or lock never overlap.
///
/// Covers T1, T2, T5, W6; E4, E5, E8, E12, E20. Checked whenever work starts and at every sample:
/// across all live processes, at most one guard per name is trusted according to its member's
/// clock.
#[derive(Debug, Default)]
pub struct OneLeader;

impl Invariant for OneLeader {
    fn name(&self) -> &'static str {
        "ONE-LEADER"
    }

    fn observe(&mut self, state: &WorldState, observation: &Observation) -> Verdict {
        match observation {
            Observation::Begins(_) | Observation::Sample => {
                alone(state, |kind| matches!(kind, HoldKind::Lease(_) | HoldKind::Vote))
            }
            _ => Ok(()),
        }
    }
}

/// Checks that no two trusted holds of the selected kinds conflict.
pub(super) fn alone(state: &WorldState, kinds: impl Fn(&HoldKind) -> bool) -> Verdict {
    let trusted = || {
        let open = state.open_holds();
        open.filter(|(_, hold)| hold.is_trusted() && kinds(&hold.kind))
    };
    for (one, hold) in trusted() {
        let mut others = trusted().filter(|(other, _)| *other > one);
        let other = others.find(|(_, other)| hold.excludes(other) && !same(hold, other));
        ensure(other.is_none(), || {
            let other = other.map(|(_, other)| format!("{} #{}", other.process, other.token));
            format!(
                "{} is trusted by {} #{} and by {}",
                hold.what,
                hold.process,
                hold.token,
                other.unwrap_or_default()
            )
        })?;
    }
    Ok(())
}

/// Returns whether both holds use the same grant, as happens when failed work restarts.
fn same(one: &crate::state::Hold, other: &crate::state::Hold) -> bool {
    one.process == other.process && one.token == other.token && one.kind == other.kind
}

#[cfg(test)]
mod tests {
    use super::super::kit::{Stage, lost};
    use super::*;

    #[test]
    fn two_leaders_at_a_time_are_a_violation() {
        let mut stage = Stage::new(OneLeader);
        let one = stage.leader(0, 1);
        stage.ok(Observation::Begins(one));
        let other = stage.leader(1, 2);
        stage.bad(Observation::Begins(other));
    }

    #[test]
    fn consecutive_leaders_are_allowed() {
        let mut stage = Stage::new(OneLeader);
        let one = stage.leader(0, 1);
        stage.ok(Observation::Begins(one));
        stage.ok(lost(one));
        let other = stage.leader(1, 2);
        stage.ok(Observation::Begins(other));
        stage.ok(Observation::Sample);
    }
}
