//! Status reports for a held lease.

use std::time::Duration;

use coordinator_harness::process::{now, report_at};
use coordinator_node::core::LostCause;
use coordinator_node::{FencingToken, LeaseView};

use crate::print_line;

/// Reports the status of work that runs under a lease. Prints `stopped` when dropped.
pub(crate) struct HoldReporter {
    name: String,
    token: FencingToken,
    view: LeaseView,
}

impl HoldReporter {
    /// Starts reporting on a newly acquired lease. Returns `None` if it is already lost.
    pub(crate) fn begin(name: &str, view: LeaseView) -> Option<Self> {
        let name = name.to_owned();
        let token = view.token().ok()?;
        let reporter = Self { name, token, view };
        reporter.report("elected");
        Some(reporter)
    }

    /// Reports an action, if the lease is trusted.
    pub(crate) fn act(&self) {
        self.report("acts");
    }

    /// Reports whether the lease is trusted.
    ///
    /// For a trusted lease, the timestamp is read *before* the check because a lease that is
    /// trusted now was also trusted a moment ago (unless a pause ended in between). For a paused
    /// lease, the timestamp is read *after* the check because the lease may have been trusted until
    /// then.
    fn report(&self, verb: &str) {
        let at = now();
        let reported = match self.view.token() {
            Ok(_) => {
                let left = self.view.trust_left().as_nanos();
                report_at(at, format_args!("{verb} {} {} {left}", self.name, self.token))
            }
            Err(lost) if lost.cause == LostCause::Unconfirmed => {
                report_at(now(), format_args!("paused {} {}", self.name, self.token))
            }
            Err(_) => return,
        };
        drop(reported);
    }

    /// Reports an action once per `every` interval until the lease is lost, then reports the loss.
    /// If `progress` is set, each action also signals progress.
    pub(crate) async fn act_until_lost(&self, every: Duration, progress: bool) {
        let mut ticks = tokio::time::interval(every);
        let lost = self.view.lost();
        tokio::pin!(lost);
        loop {
            tokio::select! {
                biased;
                lost = &mut lost => {
                    print_line(format_args!("lost {} {} {}", self.name, self.token, lost.cause));
                    return;
                }
                _ = ticks.tick() => self.act(),
            }
            if progress {
                self.view.progress();
            }
        }
    }
}

impl Drop for HoldReporter {
    fn drop(&mut self) {
        print_line(format_args!("stopped {} {}", self.name, self.token));
    }
}
