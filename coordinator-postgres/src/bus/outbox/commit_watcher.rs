//! Waits for transactions that wrote to the outbox, and notifies readers of those that were
//! committed (U13).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::Duration;

use coordinator_backend_kit::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until};
use uuid::Uuid;

use crate::bus::publisher::{JobContent, Publisher};
use crate::pool::Pool;
use crate::store_error::StoreError;

/// The pauses between two checks of a transaction.
const MIN_PAUSE: Duration = Duration::from_millis(2);
const MAX_PAUSE: Duration = Duration::from_secs(1);
/// The most transactions that are watched. Readers find the messages of others by polling.
const MAX_WATCHED: usize = 10_000;

const STATUS: &str = "select one, pg_catalog.pg_xact_status(one::text::xid8) \
    from unnest($1::text[]) as one";

/// Transactions that wrote messages, and were open at the last check.
#[derive(Debug)]
pub(in crate::bus) struct CommitWatcher {
    pool: Arc<Pool>,
    schedule: CheckSchedule,
}

impl CommitWatcher {
    pub(in crate::bus) fn new(pool: Arc<Pool>) -> Arc<Self> {
        let schedule = CheckSchedule::default();
        Arc::new(Self { pool, schedule })
    }

    /// Watches a transaction that wrote a message on a topic.
    pub(in crate::bus) fn add(self: &Arc<Self>, publisher: &Arc<Publisher>, xid: u64, topic: Uuid) {
        if self.schedule.add(xid, topic) {
            tokio::spawn(self.clone().run(Arc::downgrade(publisher)));
        }
    }

    /// Checks the transactions, until there are none.
    async fn run(self: Arc<Self>, publisher: Weak<Publisher>) {
        while let Some(due) = self.schedule.until_due().await {
            let ended = self.ended(due).await.unwrap_or_else(|error| {
                tracing::debug!(%error, "cannot look after the outbox's transactions");
                BTreeMap::new()
            });
            let Some(publisher) = publisher.upgrade() else {
                return;
            };
            let topics = self.schedule.remove_ended(&ended);
            if topics.is_empty() {
                continue;
            }
            if let Err(error) = publisher.submit(JobContent::Notifications(topics)).await {
                // Readers also poll.
                tracing::debug!(%error, "committed, but subscribers were not notified");
            }
        }
    }

    /// Returns those that have ended, and whether they were committed.
    async fn ended(&self, due: Vec<String>) -> Result<BTreeMap<u64, bool>, StoreError> {
        let mut ended = BTreeMap::new();
        for row in self.pool.rows(STATUS, &[&due]).await? {
            let xid = row.try_get::<&str>(0)?.parse().unwrap_or(0);
            match row.try_get(1)? {
                Some("in progress") => {}
                // `None`: it ended so long ago that the server has forgotten it. Readers have
                // polled since.
                Some("committed") | None => drop(ended.insert(xid, true)),
                Some(_) => drop(ended.insert(xid, false)),
            }
        }
        Ok(ended)
    }
}

/// When each transaction is checked next.
#[derive(Debug, Default)]
struct CheckSchedule {
    open: Mutex<OpenTransactions>,
    added: Notify,
}

#[derive(Debug, Default)]
struct OpenTransactions {
    transactions: BTreeMap<u64, WatchedTransaction>,
    /// Whether a task is running.
    has_task: bool,
}

#[derive(Debug)]
struct WatchedTransaction {
    topics: BTreeSet<Uuid>,
    next_check: Instant,
    pause: Duration,
}

impl CheckSchedule {
    /// Returns whether the caller must start the task.
    fn add(&self, xid: u64, topic: Uuid) -> bool {
        let mut open = self.open.lock();
        if open.transactions.len() < MAX_WATCHED || open.transactions.contains_key(&xid) {
            let soon = Instant::now() + MIN_PAUSE;
            let watched = open.transactions.entry(xid).or_insert(WatchedTransaction {
                topics: BTreeSet::new(),
                next_check: soon,
                pause: MIN_PAUSE,
            });
            watched.topics.insert(topic);
            // The transaction is active, so it may commit soon: check it often again.
            watched.pause = MIN_PAUSE;
            watched.next_check = watched.next_check.min(soon);
        }
        self.added.notify_one();
        !std::mem::replace(&mut open.has_task, true)
    }

    /// Waits for the next check, which a new transaction brings forward. `None`: nothing is left.
    async fn until_due(&self) -> Option<Vec<String>> {
        loop {
            tokio::select! {
                biased;
                () = sleep_until(self.next()?) => return Some(self.due()),
                () = self.added.notified() => {}
            }
        }
    }

    /// The time of the next check. `None`: nothing is left, and the next `add` starts a new task.
    fn next(&self) -> Option<Instant> {
        let mut open = self.open.lock();
        let watched = open.transactions.values();
        let next = watched.map(|watched| watched.next_check).min();
        open.has_task = next.is_some();
        next
    }

    /// The transactions to check now. Schedules their next checks.
    fn due(&self) -> Vec<String> {
        let now = Instant::now();
        let mut open = self.open.lock();
        let due = open.transactions.iter_mut();
        let due = due.filter(|(_, watched)| watched.next_check <= now);
        due.map(|(xid, watched)| {
            watched.pause = (watched.pause * 2).min(MAX_PAUSE);
            watched.next_check = now + watched.pause;
            xid.to_string()
        })
        .collect()
    }

    /// Removes ended transactions. Returns the topics of those that were committed.
    fn remove_ended(&self, ended: &BTreeMap<u64, bool>) -> Vec<Uuid> {
        let mut open = self.open.lock();
        let mut topics = BTreeSet::new();
        for (xid, committed) in ended {
            if let Some(watched) = open.transactions.remove(xid)
                && *committed
            {
                topics.extend(watched.topics);
            }
        }
        topics.into_iter().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_long_transaction_does_not_delay_the_check_of_a_new_one() {
        let schedule = CheckSchedule::default();
        schedule.add(1, Uuid::nil());
        let long = Instant::now() + MAX_PAUSE * 5;
        while Instant::now() < long {
            schedule.until_due().await;
        }
        let add = async {
            tokio::time::sleep(MAX_PAUSE / 10).await;
            schedule.add(2, Uuid::nil());
            Instant::now()
        };
        let (due, added) = tokio::join!(schedule.until_due(), add);
        assert_eq!(due.unwrap(), ["2"]);
        assert_eq!(added.elapsed(), MIN_PAUSE);
    }
}
