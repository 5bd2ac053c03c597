//! Merges states that only differ in ways that can't affect an invariant.

use super::config::{Clockless, Variant, Workload};
use super::state::{ASSIGNMENT, Phase, Record, Request, Seen, State};

impl Clockless {
    /// Returns whether the search can stop here without missing a violation.
    pub(super) fn is_final(&self, state: &State) -> bool {
        if matches!(self.variant, Some(Variant::Reaches(_))) {
            return false;
        }
        let writes_left = usize::from(self.writes - state.writes);
        if self.workload == Workload::Shard {
            // Two owners need a live member, and a grant to each process.
            let is_joining =
                state.stalled.iter().any(|it| it.request == Request::Join && it.window > 0);
            let is_member = is_joining || state.processes[0].term.trust > 0;
            let needs = [is_member, has_grant(state, 0), has_grant(state, 1)];
            let missing = needs.iter().filter(|is_met| !**is_met).count();
            return state.has_membership_ended || writes_left < missing;
        }
        // Without another write, a term can only start in a trust window that is already open.
        let may_start = (0..).zip(&state.processes).any(|(at, process)| {
            let is_waiting = state.stalled.iter().any(|it| it.process == at && it.window > 0);
            let term = process.term;
            term.claim.is_some() && term.trust == 0 && (term.first_window > 0 || is_waiting)
        });
        writes_left == 0 && !may_start
    }

    /// Returns whether a process must leave the first claim to process 0, which is identical.
    pub(super) fn is_symmetric(&self, state: &State, at: u8) -> bool {
        at > 0 && self.skew == 0 && state.writes == 0 && state.stalls == 0
    }
}

/// Returns whether a process runs the shard, or could get it from an existing write.
fn has_grant(state: &State, at: u8) -> bool {
    let tasks = state.stalled.iter().filter(|it| it.request.key() == ASSIGNMENT);
    let in_flight = tasks.map(|it| Some(it.write.or(it.view)?.record));
    let stored = [state.records[ASSIGNMENT], state.backup.and_then(|it| it[ASSIGNMENT])];
    state.processes[usize::from(at)].term.is_working
        || in_flight.chain(stored).flatten().any(|it| it.holder == Some(at))
}

/// Clears the fields that won't be read again.
pub(super) fn clear_unused(state: &mut State) {
    for process in &mut state.processes {
        if process.term.trust > 0 {
            process.term.first_window = 0;
        }
        // An older identity never returns.
        process.losses &= u16::MAX << process.identity.id;
        if !process.was_quarantined {
            process.seen_before_loss = None;
        }
    }
    for task in &mut state.stalled {
        let Some(write) = &mut task.write else {
            continue;
        };
        if !matches!(task.phase, Phase::Swap | Phase::Response) {
            write.left = 0;
        }
        if let Some(view) = &mut task.view {
            let revision = view.record.revision;
            *view = Seen::new(Record { revision, ..Record::default() });
        }
        if task.phase == Phase::Abandoned {
            (task.claim, task.identity, task.is_shortcut) = (None, 0, false);
        }
    }
}
