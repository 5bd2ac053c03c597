//! Notices that open connections have gone silent while new ones work (T8).
//!
//! An overdue request replaces the client, which discards its pool, and sends probes. Once a probe is
//! answered, the request is failed and the watches reconnect.

use std::time::Duration;

use coordinator_backend_kit::__private::{GRACE, PROBE_INTERVAL, Redial, lenient_sleep};
use tokio::sync::{Mutex, watch};
use tokio::time::{Instant, sleep, sleep_until};

/// How long a request may go unanswered.
#[derive(Clone, Copy)]
pub(crate) struct Deadlines {
    /// When to start probing.
    pub(crate) probe_after: Duration,
    /// When to give up if the first probe is answered.
    pub(crate) fail_after: Duration,
}

/// When the probes that were answered had been sent.
#[derive(Clone, Copy, Default)]
struct AnsweredProbes {
    latest: Option<Instant>,
    /// The latest probe that overtook an earlier one, which shows that an outage has ended.
    after_outage: Option<Instant>,
}

#[derive(Default)]
pub(crate) struct Silence {
    answered: watch::Sender<AnsweredProbes>,
    /// Lets all overdue requests share one series of probes.
    probing: Mutex<()>,
}

impl Silence {
    /// Waits until a request that was just sent is evidently lost. `probe` returns whether the
    /// server responded.
    pub(crate) async fn until_lost<F: Future<Output = bool>>(
        &self,
        deadlines: Deadlines,
        discard_pool: impl FnOnce(),
        probe: impl Fn() -> F,
    ) {
        let sent_at = Instant::now();
        let overdue = async {
            // A blocked runtime isn't a silent connection.
            lenient_sleep(deadlines.probe_after).await;
            discard_pool();
            let turn = self.probing.lock().await;
            if self.answered.borrow().latest < Some(sent_at) {
                self.probe_until_answered(probe).await;
            }
            drop(turn);
            sleep_until(sent_at + deadlines.fail_after).await;
        };
        tokio::select! {
            () = overdue => {}
            () = self.until(|answered| answered.after_outage > Some(sent_at)) => {}
        }
        sleep(GRACE).await;
    }

    /// Waits until a connection that was opened at `opened_at` is suspect, and new ones work.
    pub(crate) async fn until_suspect(&self, opened_at: Instant) {
        self.until(|answered| answered.latest > Some(opened_at)).await;
    }

    async fn until(&self, condition: impl FnMut(&AnsweredProbes) -> bool) {
        // This can't fail, because `self` owns the sender.
        self.answered.subscribe().wait_for(condition).await.ok();
    }

    async fn probe_until_answered<F: Future<Output = bool>>(&self, probe: impl Fn() -> F) {
        let redial = Redial::default();
        let mut first_sent_at = None;
        let mut send = || {
            let sent_at = Instant::now();
            let response = probe();
            first_sent_at.get_or_insert(sent_at);
            async move { response.await.then_some(sent_at) }
        };
        let sent_at = loop {
            if let Some(sent_at) = redial.run(&mut send, || true, Option::is_some).await {
                break sent_at;
            }
            sleep(PROBE_INTERVAL).await;
        };
        self.answered.send_modify(|answered| {
            answered.latest = Some(sent_at);
            if first_sent_at.is_some_and(|first| sent_at > first) {
                answered.after_outage = Some(sent_at);
            }
        });
    }
}
