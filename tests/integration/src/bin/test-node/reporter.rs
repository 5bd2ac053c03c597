//! One hold of a lease, and the reports about it.

use std::time::Duration;

use coordinator_harness::process::{now, report_at};
use coordinator_node::core::LostCause;
use coordinator_node::{FencingToken, LeaseView};

use crate::print_line;

/// This process may act while the value exists. Dropping it reports the end.
pub(crate) struct HoldReporter {
    name: String,
    token: FencingToken,
    view: LeaseView,
}

impl HoldReporter {
    /// Begins with a lease that was just acquired. Returns `None` if it is already lost.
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

    /// Reports whether the lease is trusted. If it is, the timestamp is read *before* the check:
    /// trust at a later moment implies trust at this one, unless a pause ended in between. If it is
    /// paused, the timestamp is read *afterwards*, because it may have been trusted until then.
    fn report(&self, verb: &str) {
        let at = now();
        let reported = match self.view.token() {
            Ok(_) => {
                let left = self.view.trust_left().as_nanos();
                report_at(
                    at,
                    format_args!("{verb} {} {} {left}", self.name, self.token),
                )
            }
            Err(lost) if lost.cause == LostCause::Unconfirmed => {
                report_at(now(), format_args!("paused {} {}", self.name, self.token))
            }
            Err(_) => return,
        };
        drop(reported);
    }

    /// Acts at intervals of `every` until the lease is lost, and reports the loss. With `progress`,
    /// each action also signals progress.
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
