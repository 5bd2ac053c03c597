//! The newest version of a schedule's record that this process knows. It replaces the stored
//! version if the store loses data or a save fails (J3).

use jiff::Timestamp;
use tracing::warn;

use super::calendar::Calendar;
use super::outcome::Outcome;
use super::poller::View;
use super::record::{Entry, Ledger, Record, Revision};
use super::settings::MAX_KEPT_RUNS;

#[derive(Default)]
pub(super) struct KnownRecord {
    pub(super) record: Option<Record>,
    /// The highest revision that the store has confirmed.
    pub(super) confirmed: Revision,
    predecessor: Option<Predecessor>,
}

/// A record that the store lost, and that a member that never saw it has recreated.
struct Predecessor {
    replaced_at: Timestamp,
    ledger: Ledger,
}

impl KnownRecord {
    /// Adopts the stored record if it is newer. Returns `true` if the store has lost a version that
    /// it had before.
    pub(super) fn observe(&mut self, name: &str, stored: Option<&Record>, view: &View) -> bool {
        let Some(stored) = stored else {
            let was_stored = self.record.as_ref().is_some_and(Record::is_legacy);
            return was_stored || self.confirmed > Revision::default();
        };

        // Tokens issued under a wrong clock can exceed those issued after data loss, so a record
        // saved since the latest loss is always newer than one saved before it.
        let is_current = |record: &Record| record.ledger.intact_since == view.intact_since;
        let is_stored_older_than = |known: &Record| {
            let is_newer_after_loss = is_current(stored) && !is_current(known);
            stored.ledger.revision < known.ledger.revision && !is_newer_after_loss
        };

        let mut newer = stored.clone();
        if let Some(known) = &self.record {
            if stored.is_legacy() {
                if stored.after < known.after {
                    return true;
                }
                prepend_history(&known.ledger, &mut newer.ledger);
            } else if is_stored_older_than(known) {
                return stored.ledger.revision < self.confirmed;
            } else if let Some(created) = stored.ledger.created
                && stored.ledger.created > known.ledger.created
                && self.predecessor.as_ref().is_none_or(|lost| lost.replaced_at != created)
            {
                let mut ledger = close_history(name, known, created);
                drop_overlap(&mut ledger.runs, known, created);
                self.predecessor = Some(Predecessor { replaced_at: created, ledger });
            }
            // Another member may have continued from a rolled-back copy that predates a pause.
            let requests = &mut newer.ledger.requests;
            if known.ledger.requests.is_paused() {
                requests.pause = requests.pause.max(known.ledger.requests.pause);
            }
        }

        if let Some(Predecessor { replaced_at, ledger: original }) = &self.predecessor
            && newer.ledger.created == Some(*replaced_at)
        {
            prepend_history(original, &mut newer.ledger);
            // Once this is saved, no member restores the same history again.
            newer.ledger.created = original.created;
        }
        self.confirmed = newer.ledger.revision;
        self.record = Some(newer);
        false
    }
}

/// Returns the ledger of a lost record, completed up to the creation of its replacement.
pub(super) fn close_history(name: &str, lost: &Record, replaced_at: Timestamp) -> Ledger {
    let mut ledger = lost.ledger.clone();
    if let Some(first) = lost.next.filter(|next| *next <= replaced_at) {
        let last = Calendar::new(&lost.cron, &lost.time_zone)
            .map_or(first, |calendar| calendar.latest(first, replaced_at));
        warn!(
            "the store lost schedule `{name}`; it may have missed the runs due from {first} to {last}"
        );
        ledger.runs.push(Entry {
            through: (last > first).then_some(last),
            count: (last == first).then_some(1),
            detail: Some("the store lost the schedule".into()),
            ..Entry::new(first, Outcome::Unknown)
        });
    }
    ledger
}

/// Removes the due times that a lost record's replacement also accounts for (J4). The replacement
/// starts when its member did, which can be before the lost record ends.
fn drop_overlap(runs: &mut Vec<Entry>, lost: &Record, replaced_at: Timestamp) {
    runs.retain(|run| run.manual || run.due <= replaced_at);
    if let Some(run) = runs.iter_mut().find(|run| run.through > Some(replaced_at))
        && let Ok(calendar) = Calendar::new(&lost.cron, &lost.time_zone)
    {
        let last = calendar.latest(run.due, replaced_at);
        run.through = (last > run.due).then_some(last);
        run.count = (last == run.due).then_some(1);
    }
}

/// Restores history that the store lost, or that a leader running 0.1.1 dropped.
pub(super) fn prepend_history(old: &Ledger, new: &mut Ledger) {
    new.last_success = new.last_success.or(old.last_success);
    new.older_failure = new.older_failure.take().or_else(|| old.older_failure.clone());
    if new.spent.is_empty() {
        new.spent.clone_from(&old.spent);
    }

    let mut runs = old.runs.clone();
    runs.retain(|old_run| new.runs.iter().all(|new_run| new_run.due != old_run.due));
    for run in runs.iter_mut().filter(|run| run.outcome == Outcome::Running) {
        run.outcome = Outcome::Unknown;
    }
    runs.append(&mut new.runs);
    new.runs = runs.split_off(runs.len().saturating_sub(MAX_KEPT_RUNS));
}
