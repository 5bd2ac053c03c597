//! Reading, replacing and updating the store identity (Y3).

use super::config::{Assumption, Clockless, Defect, Workload};
use super::state::{ASSIGNMENT, HELD, Identity, Process, State, TTL, revision};

impl Clockless {
    /// Starts a process that has seen nothing.
    pub(super) fn connect(&self, state: &mut State, at: u8) {
        *state.process(at) =
            Process { lead: if at == 0 { self.skew } else { 0 }, ..Process::default() };
        self.load(state, at, HELD);
        self.load(state, at, ASSIGNMENT);
        let identity = state.identity.unwrap_or_else(|| {
            let mut new = self.new_identity(state, at);
            let is_empty = state.records.iter().all(Option::is_none);
            if is_empty && !self.assumes(Assumption::EmptyStoreIsQuarantined) {
                (new.quarantine, new.skipped_quarantine) = (0, true);
            }
            new
        });
        (state.identity, state.process(at).identity) = (Some(identity), identity);
        self.read_identity(state, at);
    }

    /// Reads the identity, first replacing it if the store has lost data.
    pub(super) fn read_identity(&self, state: &mut State, at: u8) -> Identity {
        let stored = state.identity;
        let process = state.process(at);
        self.advance(process, stored.map_or(0, |it| it.lead));
        let known = process.identity;
        let intact = stored.filter(|it| !process.blames(it.id)).and_then(|mut found| {
            if found.id == known.id {
                found.quarantine = found.quarantine.min(known.quarantine);
            }
            (found.id == known.id || !found.skipped_quarantine).then_some(found)
        });
        let found = intact.unwrap_or_else(|| {
            let new = self.new_identity(state, at);
            *state.identity.insert(new)
        });
        let process = state.process(at);
        if found.id != known.id {
            process.predates_identity = process.mirror.map(|it| it.is_some());
            if !process.was_quarantined || self.has(Defect::ForgetsFirstIdentity) {
                process.seen_before_loss = process.seen_at_read;
            }
        }
        process.was_quarantined = self.workload == Workload::Shard && found.quarantine > 0;
        process.seen_at_read = revision(process.mirror[ASSIGNMENT]);
        process.is_identity_recent = self.workload == Workload::Shard && at == 0;
        process.identity = Identity { lead: 0, ..found };
        found
    }

    fn new_identity(&self, state: &mut State, at: u8) -> Identity {
        state.identities += 1;
        let stored = state.identity.map_or(0, |it| it.high_water);
        Identity {
            id: state.identities,
            quarantine: TTL - u8::from(self.has(Defect::ShortQuarantine)),
            skipped_quarantine: false,
            high_water: state.process(at).identity.high_water.max(stored),
            lead: state.process(at).lead,
        }
    }
}

/// Records that the quarantine is over, and raises the high-water mark (K3).
pub(super) fn update(state: &mut State, at: u8, high_water: u8) {
    let lead = state.process(at).lead;
    if let Some(stored) = &mut state.identity {
        (stored.quarantine, stored.lead) = (0, lead);
        stored.high_water = stored.high_water.max(high_water);
    }
}
