//! Watches transactions that wrote to the outbox, and notifies readers when those transactions
//! commit (U13).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use coordinator_backend_kit::Mutex;
use coordinator_core::Backoff;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until};
use tokio_util::task::AbortOnDropHandle;
use uuid::Uuid;

use crate::bus::publisher::Publisher;
use crate::pool::Pool;
use crate::store_error::StoreError;

/// Bounds for the delay between status checks.
const MIN_DELAY: Duration = Duration::from_millis(2);
const MAX_DELAY: Duration = Duration::from_secs(1);
/// The maximum number of watched transactions. Readers find messages from any additional
/// transactions by polling.
const MAX_WATCHED: usize = 10_000;

const STATUS: &str = "select one, pg_catalog.pg_xact_status(one::text::xid8) \
    from unnest($1::text[]) as one";

/// A handle to the watcher task, which stops when this is dropped.
#[derive(Debug)]
pub(in crate::bus) struct CommitWatcher {
    schedule: Arc<CheckSchedule>,
    _task: AbortOnDropHandle<()>,
}

impl CommitWatcher {
    pub(in crate::bus) fn start(pool: Arc<Pool>, publisher: Arc<Publisher>) -> Self {
        let schedule = Arc::<CheckSchedule>::default();
        let task = tokio::spawn(watch(schedule.clone(), pool, publisher));
        Self { schedule, _task: AbortOnDropHandle::new(task) }
    }

    /// Watches a transaction that wrote a message on a topic.
    pub(in crate::bus) fn add(&self, xid: u64, topic: Uuid) {
        self.schedule.add(xid, topic);
    }
}

async fn watch(schedule: Arc<CheckSchedule>, pool: Arc<Pool>, publisher: Arc<Publisher>) {
    loop {
        let due = schedule.until_due().await;
        match check(&schedule, &pool, due).await {
            Ok(topics) if topics.is_empty() => {}
            Ok(topics) => publisher.notify_readers(topics).await,
            Err(error) => tracing::debug!(%error, "cannot check the status of outbox transactions"),
        }
    }
}

/// Stops watching finished transactions, and returns the topics written by the committed ones.
async fn check(
    schedule: &CheckSchedule,
    pool: &Pool,
    due: Vec<String>,
) -> Result<BTreeSet<Uuid>, StoreError> {
    let mut topics = BTreeSet::new();
    for row in pool.rows(STATUS, &[&due]).await? {
        let xid = row.try_get::<&str>(0)?.parse().unwrap_or(0);
        match row.try_get(1)? {
            Some("in progress") => {}
            // `None` means that the transaction is too old for the server to report its status.
            Some("committed") | None => topics.extend(schedule.remove(xid)),
            Some(_) => {
                schedule.remove(xid);
            }
        }
    }
    Ok(topics)
}

/// Tracks when to check each transaction next.
#[derive(Debug, Default)]
struct CheckSchedule {
    /// Transactions that wrote messages, and were open at the last check.
    open: Mutex<BTreeMap<u64, WatchedTransaction>>,
    added: Notify,
}

#[derive(Debug)]
struct WatchedTransaction {
    topics: BTreeSet<Uuid>,
    next_check: Instant,
    /// The backoff after the first check.
    backoff: Backoff,
}

impl CheckSchedule {
    fn add(&self, xid: u64, topic: Uuid) {
        let mut open = self.open.lock();
        if open.len() < MAX_WATCHED || open.contains_key(&xid) {
            let soon = Instant::now() + MIN_DELAY;
            let watched = open.entry(xid).or_insert(WatchedTransaction {
                topics: BTreeSet::new(),
                next_check: soon,
                backoff: Backoff::new(MIN_DELAY * 2, MAX_DELAY),
            });
            watched.topics.insert(topic);
            // The transaction is active and may commit soon, so reset the backoff.
            watched.backoff.reset();
            watched.next_check = watched.next_check.min(soon);
        }
        self.added.notify_one();
    }

    /// Waits until a check is due. Adding a transaction can shorten the wait.
    async fn until_due(&self) -> Vec<String> {
        loop {
            let next = self.open.lock().values().map(|watched| watched.next_check).min();
            let Some(next) = next else {
                self.added.notified().await;
                continue;
            };
            tokio::select! {
                biased;
                () = sleep_until(next) => return self.due(),
                () = self.added.notified() => {}
            }
        }
    }

    /// Returns the transactions that are due, and schedules their next checks.
    fn due(&self) -> Vec<String> {
        let now = Instant::now();
        let mut open = self.open.lock();
        let mut due = Vec::new();
        for (xid, watched) in &mut *open {
            if watched.next_check <= now {
                watched.next_check = now + watched.backoff.next_without_jitter();
                due.push(xid.to_string());
            }
        }
        due
    }

    /// Stops watching a transaction, and returns its topics.
    fn remove(&self, xid: u64) -> BTreeSet<Uuid> {
        self.open.lock().remove(&xid).map_or_default(|watched| watched.topics)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_long_transaction_does_not_delay_the_check_of_a_new_one() {
        let schedule = CheckSchedule::default();
        schedule.add(1, Uuid::nil());
        let long = Instant::now() + MAX_DELAY * 5;
        while Instant::now() < long {
            schedule.until_due().await;
        }
        let add = async {
            tokio::time::sleep(MAX_DELAY / 10).await;
            schedule.add(2, Uuid::nil());
            Instant::now()
        };
        let (due, added) = tokio::join!(schedule.until_due(), add);
        assert_eq!(due, ["2"]);
        assert_eq!(added.elapsed(), MIN_DELAY);
    }
}
