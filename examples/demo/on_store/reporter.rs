//! Sends a node's reports to the parent process.

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use coordinator_node::{LeaseView, Lost, OwnedShard};
use tokio::time::sleep;

use super::said::{Said, What, machine_time};

/// The interval at which a node reports its trust deadlines, and that it is alive.
const TICK: Duration = Duration::from_millis(20);

/// Smaller extensions of a trust deadline are not reported, because readings vary by this much.
const WORTH_TELLING: Duration = Duration::from_millis(1);

/// Reports to the process that started this node. Cheap to clone.
#[derive(Clone, Default)]
pub(super) struct Reporter(Arc<Mutex<Reports>>);

/// The state of the reports sent so far.
#[derive(Default)]
struct Reports {
    /// How many tenures have begun.
    begun: u64,
    /// The tenures that have not ended.
    open: BTreeMap<u64, Open>,
}

struct Open {
    view: LeaseView,
    told: Duration,
}

impl Reporter {
    /// Reports an event. The line is written before this returns, so it precedes the event's
    /// effects on other nodes.
    pub(super) fn say(&self, what: What) {
        tell(&self.reports(), what);
    }

    /// Periodically reports the trust deadline of each shard.
    pub(super) async fn keep_telling(self) {
        loop {
            sleep(TICK).await;
            let mut reports = self.reports();
            let mut news = Vec::new();
            for (tenure, open) in &mut reports.open {
                let until = trusted_until(&open.view);
                if let Some(until) = until
                    && until > open.told + WORTH_TELLING
                {
                    open.told = until;
                    news.push(What::Trusts {
                        tenure: *tenure,
                        until,
                    });
                }
            }
            news.push(What::Tick);
            for what in news {
                tell(&reports, what);
            }
        }
    }

    fn reports(&self) -> MutexGuard<'_, Reports> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Writes one report. Requiring the lock ensures that timestamps rise from line to line.
fn tell(_: &MutexGuard<'_, Reports>, what: What) {
    let at = machine_time();
    let line = format!("{}\n", Said { at, what });
    if io::stdout().write_all(line.as_bytes()).is_err() {
        // The parent process is gone.
        std::process::exit(1);
    }
}

/// Returns the trust deadline, or `None` if the lease is no longer trusted. The clock is read
/// first, so that the reported deadline is never too late.
fn trusted_until(view: &LeaseView) -> Option<Duration> {
    let before = machine_time();
    let left = view.trust_left();
    (!left.is_zero()).then(|| before + left)
}

/// Reports the work on one shard, including its end, whatever the cause.
pub(crate) struct Tenure {
    reporter: Reporter,
    id: u64,
}

impl Tenure {
    pub(super) fn begin(shard: &OwnedShard, reporter: &Reporter) -> Result<Self, Lost> {
        let view = shard.view();
        let token = shard.token()?.get();
        let told = trusted_until(&view).unwrap_or_default();
        let mut reports = reporter.reports();
        reports.begun += 1;
        let id = reports.begun;
        reports.open.insert(id, Open { view, told });
        let begins = What::Begins {
            tenure: id,
            shard: usize::from(shard.id().get()),
            token,
            trusted_until: told,
        };
        tell(&reports, begins);
        drop(reports);
        Ok(Self {
            reporter: reporter.clone(),
            id,
        })
    }

    pub(crate) fn claimed(&self, place: usize) {
        let tenure = self.id;
        self.reporter.say(What::Claimed { tenure, place });
    }

    pub(super) fn folded(&self) {
        let tenure = self.id;
        self.reporter.say(What::Folded { tenure });
    }

    pub(crate) fn saved(&self, place: usize) {
        let tenure = self.id;
        self.reporter.say(What::Saved { tenure, place });
    }

    pub(crate) fn drained(&self) {
        self.end(true);
    }

    fn end(&self, drained: bool) {
        let tenure = self.id;
        let mut reports = self.reporter.reports();
        if reports.open.remove(&tenure).is_some() {
            tell(&reports, What::Ended { tenure, drained });
        }
    }
}

impl Drop for Tenure {
    fn drop(&mut self) {
        self.end(false);
    }
}
