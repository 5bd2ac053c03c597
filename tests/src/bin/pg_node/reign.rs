//! One hold of a lease, and the reports about it.

use std::time::Duration;

use coordinator_node::core::LostCause;
use coordinator_node::{FencingToken, LeaseView};
use coordinator_tests::servers::process::{now, report_at};

use crate::say;

/// This process may act while the value exists. Dropping it reports the end.
pub(crate) struct Reign {
    name: String,
    token: FencingToken,
    view: LeaseView,
}

impl Reign {
    /// Begins with a lease that was just acquired. Returns `None` if it is already lost.
    pub(crate) fn begin(name: &str, view: LeaseView) -> Option<Self> {
        let name = name.to_owned();
        let token = view.token().ok()?;
        let reign = Self { name, token, view };
        reign.tell("elected");
        Some(reign)
    }

    /// Reports an action, if the lease is trusted.
    pub(crate) fn act(&self) {
        self.tell("acts");
    }

    /// Reports whether the lease is trusted. If it is, the timestamp is read *before* the check:
    /// trust at a later moment implies trust at this one, unless a pause ended in between. If it is
    /// paused, the timestamp is read *afterwards*, because it may have been trusted until then.
    fn tell(&self, verb: &str) {
        let at = now();
        let told = match self.view.token() {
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
        drop(told);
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
                    say(format_args!("lost {} {} {}", self.name, self.token, lost.cause));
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

impl Drop for Reign {
    fn drop(&mut self) {
        say(format_args!("stopped {} {}", self.name, self.token));
    }
}
