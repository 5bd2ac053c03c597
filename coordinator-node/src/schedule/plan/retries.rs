//! Plans retries, gives them up, and collects the failures to report (J8).

use std::time::Duration;

use jiff::Timestamp;

use super::{Plan, later};
use crate::schedule::outcome::Outcome;
use crate::schedule::record::{Attempt, Entry};

pub(super) const SUPERSEDED: &str = "the next run comes first";
const TOO_LATE: &str = "it would start too late";

/// A failure that is ready to be reported.
pub(in crate::schedule) struct Failure {
    pub(in crate::schedule) entry: Entry,
    pub(in crate::schedule) will_retry: bool,
}

impl Plan<'_> {
    /// Returns the failures since the last call.
    pub(in crate::schedule) fn take_failures(&mut self) -> impl Iterator<Item = Failure> {
        let retry_due = self.record.ledger.retry.as_ref().map(|retry| retry.due);
        self.failures.drain(..).map(move |entry| {
            let will_retry = retry_due == Some(entry.last_due());
            Failure { entry, will_retry }
        })
    }

    /// Queues a failure, in place of any that hasn't been reported yet for the same run.
    pub(super) fn report(&mut self, entry: Entry) {
        self.failures.retain(|queued| queued.last_due() != entry.last_due());
        self.failures.push(entry);
    }

    /// Plans the next attempt, if the settings allow one and it will be able to start.
    pub(super) fn plan_retry(&mut self, mut retry: Attempt, outcome: Outcome, ended: Timestamp) {
        let settings = &self.definition.settings;
        let delay = match outcome {
            Outcome::Failed | Outcome::TimedOut => settings.backoff(retry.retries_used),
            Outcome::Interrupted => {
                (retry.retries_used < settings.interrupted_retries()).then_some(Duration::ZERO)
            }
            Outcome::Running | Outcome::Succeeded | Outcome::Skipped | Outcome::Unknown => None,
        };
        let Some(delay) = delay else { return };
        retry.retries_used += 1;
        retry.not_before = later(ended, delay);
        retry.declined_by.clear();
        if self.is_too_late(&retry, retry.not_before) {
            self.warn_given_up(&retry, TOO_LATE);
        } else if self.next_start(ended).is_some_and(|at| at <= retry.not_before) {
            self.warn_given_up(&retry, SUPERSEDED);
        } else {
            self.record.ledger.retry = Some(retry);
        }
    }

    pub(super) fn review_retry(&mut self, now: Timestamp) {
        let instance = &self.definition.instance;
        let is_declined = |retry: &mut Attempt| retry.declined_by.contains(instance);
        if let Some(retry) = self.record.ledger.retry.take_if(is_declined) {
            // No other member took the run, so it counts as a failure.
            self.plan_retry(retry.clone(), Outcome::Failed, now);
            if self.record.ledger.retry.is_none() {
                self.give_up(&retry, "no other member took the run");
            }
        }
        if self.record.ledger.retry.as_ref().is_some_and(|retry| self.is_too_late(retry, now)) {
            self.drop_retry(TOO_LATE);
        }
    }

    /// Gives up the pending retry, if there is one.
    pub(super) fn drop_retry(&mut self, reason: &str) {
        if let Some(retry) = self.record.ledger.retry.take() {
            self.give_up(&retry, reason);
        }
    }

    /// Reports the run's last attempt again, because its first report promised `retry`.
    fn give_up(&mut self, retry: &Attempt, reason: &str) {
        self.warn_given_up(retry, reason);
        let ledger = &self.record.ledger;
        let last_attempt = ledger
            .runs
            .iter()
            .rev()
            .chain(ledger.last_failure())
            .find(|run| run.last_due() == retry.due)
            .cloned();
        // A short history may have dropped the attempt.
        let mut entry = last_attempt.unwrap_or_else(|| retry.entry(Outcome::Unknown));
        let mut details = Vec::from_iter(entry.detail.take());
        details.push(format!("not retried because {reason}"));
        entry.detail = Some(details.join("; "));
        self.report(entry);
    }

    fn warn_given_up(&mut self, Attempt { due, .. }: &Attempt, reason: &str) {
        self.warnings.push(format!("will not retry the run due at {due}, because {reason}"));
    }

    fn is_too_late(&self, retry: &Attempt, start: Timestamp) -> bool {
        !retry.manual && self.definition.is_too_late(retry.due, start)
    }

    /// Returns when the next scheduled run will start, unless it is going to be skipped.
    fn next_start(&self, now: Timestamp) -> Option<Timestamp> {
        let definition = self.definition;
        let first = self.record.next?;
        let due = definition.calendar.latest(first, now);
        let is_skipped =
            self.record.ledger.requests.is_paused() || definition.is_too_late(due, now);
        (!is_skipped).then(|| definition.start_time(due))
    }
}
