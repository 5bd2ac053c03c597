//! What each request does with the record that it has read.

use super::config::{Clockless, Defect};
use super::state::{Record, Request, Seen, State, TOKENS_PER_UNIT, TTL, Task, revision};

/// The holder of the record that evicts a missing member (G7). No incarnation has this number.
const EVICTED: Option<u8> = Some(0);

pub(super) enum Decision {
    Reject,
    /// The request succeeds without a write.
    Accept,
    Write(Record),
}

impl Decision {
    fn only_if(self, condition: bool) -> Self {
        if condition { self } else { Self::Reject }
    }
}

impl Clockless {
    pub(super) fn decide(&self, state: &State, task: &Task) -> Decision {
        let process = &state.processes[usize::from(task.process)];
        let (identity, claim) = (process.identity, process.term.claim);
        let Seen { record, left } = task.view.unwrap_or_default();
        let is_quarantined = identity.quarantine > 0;
        let is_inherited = task.view.is_some() && record.identity != identity.id;
        let is_foreign = record.foreign_ttl.is_some();
        let is_ours = claim.is_some() && record.holder == claim && !is_foreign;
        let may_resume =
            is_ours && left > 0 && (!is_inherited || self.has(Defect::ResumesInherited));
        let new_claim = claim.or(Some(state.writes + 1));
        let write =
            |holder, token, held_for| Decision::Write(Record { held_for, holder, token, ..record });
        match task.request {
            Request::Acquire
            | Request::RenewUntrusted(_)
            | Request::EndMember
            | Request::Assign
                if is_quarantined =>
            {
                Decision::Reject
            }
            Request::Acquire if process.lost_for > 0 => Decision::Reject,
            Request::Acquire if left > 0 => {
                let is_newest =
                    record.token > identity.high_water || self.has(Defect::RepeatsOvertakenGrant);
                Decision::Accept.only_if(may_resume && is_newest)
            }
            Request::Acquire => {
                let fleet = state.clock + process.lead * TOKENS_PER_UNIT;
                write(new_claim, fleet.max(record.token).max(identity.high_water) + 1, TTL)
            }
            Request::Renew(token) => {
                let is_same = is_ours && record.token == token;
                // I6.
                let may_restore =
                    !is_foreign && (record.token < token || (is_same && is_inherited));
                write(claim, token, TTL)
                    .only_if((is_same && left > 0) || (is_quarantined && may_restore))
            }
            Request::RenewUntrusted(token) => {
                write(claim, token, TTL).only_if(may_resume && record.token == token)
            }
            Request::Release(token) => {
                let is_granted = record.holder == task.claim && record.token == token;
                write(None, token, 0).only_if(is_granted && left > 0 && !is_foreign)
            }
            Request::Join => {
                write(new_claim, 0, TTL).only_if(may_resume || (claim.is_none() && left == 0))
            }
            Request::Heartbeat => write(claim, 0, TTL).only_if(is_ours && left > 0),
            Request::EndMember if task.view.is_none() => write(EVICTED, 0, TTL),
            Request::EndMember if record.holder.is_none() => Decision::Accept,
            Request::EndMember => write(None, 0, 0).only_if(left == 0),
            Request::Assign => {
                let is_free = record.holder.is_none_or(|owner| owner == 0 && process.knows_ended);
                write(Some(task.process), 0, 0).only_if(is_free)
            }
            Request::LoadAssignment(_) => {
                // A delayed swap may have written the assignment after the data loss (Y4).
                let is_new = revision(task.view) != process.seen_before_loss;
                let is_withheld = is_quarantined && is_inherited && is_new;
                Decision::Accept.only_if(!is_withheld || self.has(Defect::ServesInherited))
            }
            Request::MarkFree => write(record.holder, record.token, 0),
            Request::Remove | Request::Watch(_) => Decision::Reject,
        }
    }
}
