use super::{Invariant, Verdict, that};
use crate::state::{WorldState, HoldKind};
use crate::observation::Observation;

/// At no instant do two members both hold an unexpired trust window of one election or lock.
///
/// T1, T2, T5, W6; E4, E5, E8, E12, E20. Checked at every start of work, every grant and every
/// sample: of all guards of one name in live processes, at most one is trusted by its own member's
/// clock.
#[derive(Debug, Default)]
pub struct OneLeader;

impl Invariant for OneLeader {
    fn name(&self) -> &'static str {
        "ONE-LEADER"
    }

    fn see(&mut self, state: &WorldState, seen: &Observation) -> Verdict {
        match seen {
            Observation::Begins(_) | Observation::Sample => alone(state, |kind| {
                matches!(kind, HoldKind::Lease(_) | HoldKind::Vote)
            }),
            _ => Ok(()),
        }
    }
}

/// Checks that no two trusted holds of these sorts exclude each other.
pub(super) fn alone(state: &WorldState, sorts: impl Fn(&HoldKind) -> bool) -> Verdict {
    let trusted = || {
        let open = state.open_holds();
        open.filter(|(_, hold)| hold.is_trusted() && sorts(&hold.kind))
    };
    for (one, hold) in trusted() {
        let mut others = trusted().filter(|(other, _)| *other > one);
        let other = others.find(|(_, other)| hold.excludes(other) && !same(hold, other));
        that(other.is_none(), || {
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

/// Failed work restarts under the same grant, in the same process.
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
    fn two_leaders_one_after_the_other_are_none() {
        let mut stage = Stage::new(OneLeader);
        let one = stage.leader(0, 1);
        stage.ok(Observation::Begins(one));
        stage.ok(lost(one));
        let other = stage.leader(1, 2);
        stage.ok(Observation::Begins(other));
        stage.ok(Observation::Sample);
    }
}
