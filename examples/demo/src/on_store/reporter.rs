//! Sends a node's reports to the parent process.

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use coordinator_node::{LeaseView, Lost, OwnedShard};
use tokio::time::sleep;

use super::report::{Report, ReportKind, monotonic_time};
use crate::observer::Ending;

/// How often a node sends a tick and reports its trust deadlines.
const TICK: Duration = Duration::from_millis(20);

/// The smallest trust deadline extension to report. Anything smaller is measurement noise.
const MIN_EXTENSION: Duration = Duration::from_millis(1);

/// Reports to the process that started this node. Cheap to clone.
#[derive(Clone, Default)]
pub(super) struct Reporter(Arc<Mutex<Reports>>);

/// The state of the reports sent so far.
#[derive(Default)]
struct Reports {
    /// The number of ownership periods started so far.
    ownership_count: u64,
    /// The ownership periods that are still active.
    open: BTreeMap<u64, OpenOwnership>,
}

struct OpenOwnership {
    view: LeaseView,
    reported_deadline: Duration,
}

impl Reporter {
    /// Reports an event. The line is written before this returns, so it precedes the event's
    /// effects on other nodes.
    pub(super) fn send_report(&self, kind: ReportKind) {
        write_line(&self.reports(), kind);
    }

    /// Periodically reports the trust deadline of each shard.
    pub(super) async fn keep_reporting(self) {
        loop {
            sleep(TICK).await;
            let mut reports = self.reports();
            let mut batch = Vec::new();
            for (ownership, open) in &mut reports.open {
                if let Some(until) = trusted_until(&open.view)
                    && until > open.reported_deadline + MIN_EXTENSION
                {
                    open.reported_deadline = until;
                    batch.push(ReportKind::Trusts { ownership: *ownership, until });
                }
            }
            batch.push(ReportKind::Tick);
            for kind in batch {
                write_line(&reports, kind);
            }
        }
    }

    fn reports(&self) -> MutexGuard<'_, Reports> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Writes one report. Holding the lock keeps the timestamps in order.
fn write_line(_: &MutexGuard<'_, Reports>, kind: ReportKind) {
    let at = monotonic_time();
    let line = format!("{}\n", Report { at, kind });
    if io::stdout().write_all(line.as_bytes()).is_err() {
        // The parent process is gone.
        std::process::exit(1);
    }
}

/// Returns the trust deadline, or `None` if the lease is no longer trusted. The clock is read
/// first, so that the reported deadline is never later than the real one.
fn trusted_until(view: &LeaseView) -> Option<Duration> {
    let now = monotonic_time();
    let trust_left = view.trust_left();
    (!trust_left.is_zero()).then(|| now + trust_left)
}

/// Reports progress on one shard. When dropped, it reports that the work has stopped.
pub(crate) struct Ownership {
    reporter: Reporter,
    id: u64,
}

impl Ownership {
    pub(super) fn begin(shard: &OwnedShard, reporter: &Reporter) -> Result<Self, Lost> {
        let view = shard.view();
        let token = shard.token()?.get();
        let reported_deadline = trusted_until(&view).unwrap_or_default();
        let mut reports = reporter.reports();
        reports.ownership_count += 1;
        let id = reports.ownership_count;
        reports.open.insert(id, OpenOwnership { view, reported_deadline });
        let begins = ReportKind::Begins {
            ownership: id,
            shard: usize::from(shard.id().get()),
            token,
            trusted_until: reported_deadline,
        };
        write_line(&reports, begins);
        drop(reports);
        Ok(Self { reporter: reporter.clone(), id })
    }

    pub(crate) fn claimed(&self, position: usize) {
        self.reporter.send_report(ReportKind::Claimed { ownership: self.id, position });
    }

    pub(super) fn folded(&self) {
        self.reporter.send_report(ReportKind::Folded { ownership: self.id });
    }

    pub(crate) fn saved(&self, position: usize) {
        self.reporter.send_report(ReportKind::Saved { ownership: self.id, position });
    }

    pub(crate) fn drained(&self) {
        self.end(Ending::Drained);
    }

    fn end(&self, ending: Ending) {
        let mut reports = self.reporter.reports();
        if reports.open.remove(&self.id).is_some() {
            let drained = ending == Ending::Drained;
            write_line(&reports, ReportKind::Ended { ownership: self.id, drained });
        }
    }
}

impl Drop for Ownership {
    fn drop(&mut self) {
        self.end(Ending::Interrupted);
    }
}
