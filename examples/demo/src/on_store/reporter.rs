//! Sends a node's reports to the parent process.

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use coordinator_node::{LeaseView, Lost, OwnedShard};
use tokio::time::sleep;

use super::report::{Report, ReportKind, machine_time};

/// How often a node sends a tick and reports its trust deadlines.
const TICK: Duration = Duration::from_millis(20);

/// The smallest trust deadline extension to report. Anything smaller is measurement noise.
const WORTH_REPORTING: Duration = Duration::from_millis(1);

/// Reports to the process that started this node. Cheap to clone.
#[derive(Clone, Default)]
pub(super) struct Reporter(Arc<Mutex<Reports>>);

/// The state of the reports sent so far.
#[derive(Default)]
struct Reports {
    /// The number of ownership periods started so far.
    begun: u64,
    /// The ownership periods that are still active.
    open: BTreeMap<u64, Open>,
}

struct Open {
    view: LeaseView,
    reported: Duration,
}

impl Reporter {
    /// Reports an event. The line is written before this returns, so it precedes the event's
    /// effects on other nodes.
    pub(super) fn send_report(&self, what: ReportKind) {
        write_line(&self.reports(), what);
    }

    /// Periodically reports the trust deadline of each shard.
    pub(super) async fn keep_reporting(self) {
        loop {
            sleep(TICK).await;
            let mut reports = self.reports();
            let mut news = Vec::new();
            for (ownership, open) in &mut reports.open {
                if let Some(until) = trusted_until(&open.view)
                    && until > open.reported + WORTH_REPORTING
                {
                    open.reported = until;
                    news.push(ReportKind::Trusts { ownership: *ownership, until });
                }
            }
            news.push(ReportKind::Tick);
            for what in news {
                write_line(&reports, what);
            }
        }
    }

    fn reports(&self) -> MutexGuard<'_, Reports> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Writes one report. Holding the lock keeps the timestamps in order.
fn write_line(_: &MutexGuard<'_, Reports>, what: ReportKind) {
    let at = machine_time();
    let line = format!("{}\n", Report { at, what });
    if io::stdout().write_all(line.as_bytes()).is_err() {
        // The parent process is gone.
        std::process::exit(1);
    }
}

/// Returns the trust deadline, or `None` if the lease is no longer trusted. The clock is read
/// first, so that the reported deadline is never later than the real one.
fn trusted_until(view: &LeaseView) -> Option<Duration> {
    let before = machine_time();
    let left = view.trust_left();
    (!left.is_zero()).then(|| before + left)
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
        let reported = trusted_until(&view).unwrap_or_default();
        let mut reports = reporter.reports();
        reports.begun += 1;
        let id = reports.begun;
        reports.open.insert(id, Open { view, reported });
        let begins = ReportKind::Begins {
            ownership: id,
            shard: usize::from(shard.id().get()),
            token,
            trusted_until: reported,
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
        self.end(true);
    }

    fn end(&self, drained: bool) {
        let mut reports = self.reporter.reports();
        if reports.open.remove(&self.id).is_some() {
            write_line(&reports, ReportKind::Ended { ownership: self.id, drained });
        }
    }
}

impl Drop for Ownership {
    fn drop(&mut self) {
        self.end(false);
    }
}
