//! What holders do with a response, and the invariants that are checked when they start work.

use super::config::{Assumption, Clockless, Fault, Goal, Variant, Workload};
use super::state::{HELD, Record, Request, Seen, State, TTL, Task, revision};

/// The process number of the foreign elector.
const FOREIGN: u8 = u8::MAX;

impl Clockless {
    pub(super) fn on_success(&self, state: &mut State, task: &Task) -> Result<(), String> {
        let at = task.process;
        let record = task.write.or(task.view).unwrap_or_default().record;
        let process = state.process(at);
        let term = &mut process.term;
        match task.request {
            Request::Acquire | Request::RenewUntrusted(_) | Request::Join if term.trust > 0 => {}
            Request::Acquire | Request::RenewUntrusted(_) => {
                term.token = Some(record.token);
                term.trust = task.write.map_or(term.first_window, |_| task.window);
                if term.trust > 0 {
                    let is_recreated = task.view.is_none() && process.identity.high_water > 0;
                    self.reach(Goal::Recreation, is_recreated)?;
                    self.reach(Goal::LateTerm, task.request != Request::Acquire)?;
                    self.start_work(state, at)?;
                    self.use_token(state, at, record.token)?;
                }
            }
            Request::Join => (term.trust, term.verified) = (task.window, task.identity),
            Request::Heartbeat if task.identity != term.verified => {
                term.unverified = Some((task.identity, task.window));
            }
            Request::Renew(_) | Request::Heartbeat => {
                term.trust = term.trust.max(task.window);
                self.reach(Goal::Shortcut, task.is_shortcut)?;
                self.reach(Goal::RestoredLease, task.view.is_none())?;
            }
            Request::EndMember => process.knows_ended |= record.holder.is_none(),
            Request::LoadAssignment(under) => self.apply_assignment(state, task, under)?,
            Request::Release(_)
            | Request::Assign
            | Request::MarkFree
            | Request::Remove
            | Request::Watch(_) => {}
        }
        Ok(())
    }

    /// Stops the work permanently (T2), and cancels the term's requests.
    pub(super) fn end_term(&self, state: &mut State, at: u8) {
        let term = std::mem::take(&mut state.process(at).term);
        state.cancel(at, Request::belongs_to_term);
        state.has_membership_ended |= self.workload == Workload::Shard && term.claim.is_some();
    }

    /// Runs one round of a client-go elector, which writes `ttl` if it can have the lease. It keeps
    /// our value and knows nothing about the identity.
    pub(super) fn run_foreign(&self, state: &mut State, ttl: u8) -> Result<(), String> {
        let found = state.records[HELD].map(Seen::new);
        if revision(found) != revision(state.foreign_view) {
            state.foreign_view = found;
        }
        let Seen { record, left } = state.foreign_view.unwrap_or_default();
        if left > 0 && record.foreign_ttl.is_none() {
            return Ok(());
        }
        state.writes += 1;
        state.records[HELD] =
            Some(Record { revision: state.writes, foreign_ttl: Some(ttl), ..record });
        if state.foreign_trust == 0 {
            self.start_work(state, FOREIGN)?;
        }
        (state.foreign_trust, state.foreign_view) = (ttl, None);
        Ok(())
    }

    /// Acts as the shard runner (S3, S12).
    fn apply_assignment(
        &self,
        state: &mut State,
        task: &Task,
        under: Option<u8>,
    ) -> Result<(), String> {
        let (at, record) = (task.process, task.view.unwrap_or_default().record);
        let is_owner = record.holder == Some(at);
        let term = &mut state.process(at).term;
        if let Some((identity, window)) = term.unverified.take_if(|it| Some(it.0) == under) {
            if record.revision < term.epoch {
                self.end_term(state, at);
                return Ok(());
            }
            (term.verified, term.trust) = (identity, term.trust.max(window));
            self.reach(Goal::ShardSurvives, term.is_working && is_owner)?;
        }
        if at != 0 && is_owner {
            term.trust = term.trust.max(task.window);
        }
        if term.trust > 0 && record.revision > term.epoch {
            (term.epoch, term.is_working) = (record.revision, false);
            if is_owner {
                self.start_work(state, at)?;
            }
        }
        Ok(())
    }

    fn start_work(&self, state: &mut State, at: u8) -> Result<(), String> {
        if state.foreign_trust > 0 || state.processes.iter().any(|it| it.term.is_working) {
            let is_shard = self.workload == Workload::Shard;
            let property = if is_shard { "ONE-OWNER" } else { "ONE-LEADER" };
            return Err(format!("{property}: two processes are working"));
        }
        if at != FOREIGN {
            state.process(at).term.is_working = true;
        }
        if matches!(self.variant, Some(Variant::Reaches(_)))
            && let Some(last) = state.last_worker.replace(at).filter(|last| *last != at)
        {
            self.reach(Goal::Takeover, usize::from(state.faults) == self.faults.len())?;
            self.reach(Goal::ForeignTakeover, at == FOREIGN)?;
            self.reach(Goal::TakeoverFromForeign, last == FOREIGN)?;
        }
        Ok(())
    }

    fn use_token(&self, state: &mut State, at: u8, token: u8) -> Result<(), String> {
        let (highest, faults) = (state.highest_used, &self.faults[..state.faults.into()]);
        let is_clock_behind = self.skew >= TTL
            && faults.iter().any(|it| *it != Fault::Restart)
            && state.process(at).highest_read < highest;
        let is_exempt = (is_clock_behind && self.assumes(Assumption::SkewIsBounded))
            || (state.kept_identity.is_some() && self.assumes(Assumption::IdentityIsLostToo));
        if token <= highest && !is_exempt {
            return Err(format!("TOKENS-RISE: process {at} used token {token} after {highest}"));
        }
        state.highest_used = highest.max(token);
        Ok(())
    }
}
