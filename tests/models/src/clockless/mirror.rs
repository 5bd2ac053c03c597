//! A process's copy of the store, which ages records (Y1) and notices data loss (Y3).

use std::cmp::Ordering;

use super::config::{Clockless, Defect, Workload};
use super::state::{ASSIGNMENT, Phase, Process, Record, Seen, State, TTL, Task, revision};

impl Clockless {
    /// Advances fleet time past a timestamp (Y7).
    pub(super) fn advance(&self, process: &mut Process, lead: u8) {
        if !self.has(Defect::NoFleetTime) {
            process.lead = process.lead.max(lead);
        }
    }

    pub(super) fn load(&self, state: &mut State, at: u8, key: usize) -> Option<Seen> {
        let found = state.records[key].map(|it| self.receive(state.process(at), it));
        self.on_response(state, at, key, found);
        state.process(at).mirror[key]
    }

    /// Records a successful swap. Returns `false` if the mirror may already have a newer state.
    pub(super) fn on_swapped(&self, state: &mut State, task: &Task) -> bool {
        let (at, key) = (task.process, task.request.key());
        let order = compare(task.write, state.process(at).mirror[key]);
        if task.has_raced && order.is_none_or(Ordering::is_lt) {
            return false;
        }
        self.on_response(state, at, key, task.write);
        true
    }

    pub(super) fn on_event(&self, state: &mut State, task: &Task) {
        let (at, key) = (task.process, task.request.key());
        let process = state.process(at);
        let new = task.view.map(|it| self.receive(process, it.record));
        let known = process.mirror[key];
        if compare(new, known) == Some(Ordering::Less) {
            return;
        }
        if self.was_lost(key, known, new) {
            self.load(state, at, key);
        } else {
            self.store(state, at, key, new);
        }
    }

    fn receive(&self, process: &mut Process, record: Record) -> Seen {
        self.advance(process, record.lead);
        let is_own = record.holder.is_some() && record.holder == process.term.claim;
        if self.skew >= TTL && !is_own {
            process.highest_read = process.highest_read.max(record.token);
        }
        let mut seen = Seen::new(record);
        if self.has(Defect::ComparesWallClocks) {
            seen.left = seen.left.saturating_sub(process.lead - record.lead);
        }
        seen
    }

    fn on_response(&self, state: &mut State, at: u8, key: usize, found: Option<Seen>) {
        let process = state.process(at);
        let known = process.mirror[key];
        if let Some(lost) = known.filter(|_| self.was_lost(key, known, found)) {
            if !process.predates_identity[key] {
                process.losses |= 1 << process.identity.id;
            }
            if !self.has(Defect::ForgetsLoss) {
                process.losses |= 1 << lost.record.identity;
                if self.workload != Workload::Shard {
                    process.lost_for = process.lost_for.max(lost.left);
                }
            }
        }
        self.store(state, at, key, found);
    }

    fn store(&self, state: &mut State, at: u8, key: usize, mut new: Option<Seen>) {
        let old = state.process(at).mirror[key];
        let is_same = revision(old) == revision(new);
        if let (Some(old), Some(new)) = (old, &mut new) {
            let is_renewal = old.record.holder == new.record.holder;
            if is_same || (is_renewal && self.has(Defect::RenewalKeepsAge)) {
                new.left = new.left.min(old.left);
            }
        }
        state.process(at).mirror[key] = new;
        state.process(at).predates_identity[key] = false;
        for task in &mut state.stalled {
            let is_sent = matches!(task.phase, Phase::Swap | Phase::Response);
            task.has_raced |=
                is_sent && !is_same && (task.process, task.request.key()) == (at, key);
        }
    }

    /// Returns whether only data loss can explain that the store had `known` and then `found`.
    fn was_lost(&self, key: usize, known: Option<Seen>, found: Option<Seen>) -> bool {
        let Some(Seen { record, left }) = known else {
            return false;
        };
        // A record that a foreign elector has created again has no value.
        let found = found.map(|it| it.record).filter(|it| it.value > 0 || record.value == 0);
        match found.filter(|it| it.lineage == record.lineage) {
            Some(_) if self.has(Defect::IgnoresRollback) => false,
            Some(found) => found.sequence <= record.sequence && found.value != record.value,
            None => (key == ASSIGNMENT || left > 0) && !self.has(Defect::IgnoresDeletion),
        }
    }
}

/// Orders two states of a record by when they were written, if that is known.
fn compare(this: Option<Seen>, other: Option<Seen>) -> Option<Ordering> {
    let (this, other) = (this?.record, other?.record);
    let order = this.sequence.cmp(&other.sequence);
    let is_ordered = order.is_ne() || this.revision == other.revision;
    (this.lineage == other.lineage && is_ordered).then_some(order)
}
