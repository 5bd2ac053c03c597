//! Polls everything that this process is waiting for with a single query.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use coordinator_backend_kit::{Mutex, Waiters};
use tokio::time::{Instant, sleep};

use crate::address::Id;
use crate::error::StoreResult;
use crate::pool::Pool;
use crate::statement::Statement;
use crate::task::Task;

/// The maximum number of IDs per query.
const CHUNK: usize = 1000;

/// The interval for a group that isn't changing grows to this multiple of `poll_interval`, up to the
/// limit below.
const QUIET_FACTOR: u32 = 10;
const MAX_QUIET_INTERVAL: Duration = Duration::from_secs(1);

/// A number that changes whenever its subject does. It is zero if the subject doesn't exist.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Watch {
    /// A record's revision.
    Record(Id),
    /// The sum of a group's counters.
    Group(Id),
    /// The ID of the last message.
    Messages,
}

pub(crate) struct Poller {
    pool: Arc<Pool>,
    waiters: Arc<Mutex<Waiters<Watch>>>,
    task: Task,
}

impl Poller {
    pub(crate) fn new(pool: Arc<Pool>) -> Self {
        Self { pool, waiters: Arc::default(), task: Task::default() }
    }

    /// Waits until the number may differ from `known`, or polling fails or stops.
    pub(crate) async fn changed(&self, watch: Watch, known: u64) {
        let mut waiter = self.waiters.lock().add(watch);
        let mut shutdown = self
            .task
            .keep_running(&self.pool.spawner, || run(self.pool.clone(), self.waiters.clone()));
        tokio::select! {
            () = async { while waiter.notified().await == Some(known) {} } => {}
            () = shutdown.wait() => {}
        }
    }

    /// Wakes this process's waiters after one of its own writes.
    pub(crate) fn wake(&self, watch: Watch) {
        self.waiters.lock().notify(&watch, None);
    }
}

async fn run(pool: Arc<Pool>, waiters: Arc<Mutex<Waiters<Watch>>>) {
    let interval = pool.config().poll_interval;
    let quiet_interval = (interval * QUIET_FACTOR).min(MAX_QUIET_INTERVAL);
    let mut group_numbers = Vec::new();
    let mut changed_at = Instant::now();
    let mut polled_at = Instant::now();
    loop {
        sleep(interval).await;
        let watches: Vec<_> = waiters.lock().topics().copied().collect();
        // Work is waiting for messages, leases and assignments, so only groups are polled lazily.
        let is_lazy = watches.iter().all(|watch| matches!(watch, Watch::Group(_)));
        let delay = (changed_at.elapsed() / 4).min(quiet_interval);
        if watches.is_empty() || (is_lazy && polled_at.elapsed() < delay) {
            continue;
        }

        polled_at = Instant::now();
        let previous = std::mem::take(&mut group_numbers);
        for chunk in watches.chunks(CHUNK) {
            // After a failure, each waiter's own read reports the error.
            let numbers = poll(&pool, chunk).await.ok();
            let waiters = waiters.lock();
            for watch in chunk {
                let id = match *watch {
                    Watch::Record(id) | Watch::Group(id) => id,
                    Watch::Messages => Id::default(),
                };
                let number = numbers.as_ref().map(|numbers| numbers.get(&id).copied().unwrap_or(0));
                waiters.notify(watch, number);
                if matches!(watch, Watch::Group(_)) {
                    group_numbers.push((id, number));
                }
            }
        }
        if group_numbers != previous {
            changed_at = Instant::now();
        }
    }
}

async fn poll(pool: &Arc<Pool>, watches: &[Watch]) -> StoreResult<BTreeMap<Id, u64>> {
    let mut records = Vec::new();
    let mut groups = Vec::new();
    let mut queries = Vec::new();
    for watch in watches {
        match *watch {
            Watch::Record(id) => records.push(id),
            Watch::Group(id) => groups.push(id),
            Watch::Messages => {
                queries.push(format!("SELECT {}, MAX(id) FROM {{p}}_message", Id::default()));
            }
        }
    }

    for (source, ids) in
        [("revision FROM {p}_record", records), ("number + reports FROM {p}_counter", groups)]
    {
        if !ids.is_empty() {
            let ids = Id::list(ids.into_iter());
            queries.push(format!("SELECT id, {source} WHERE id IN ({ids})"));
        }
    }
    let rows = pool.read(Statement::new(queries.join(" UNION ALL "))).await?;
    rows.iter().map(|row| Ok((Id::from_bytes(row.bytes(0)?)?, row.number(1)?))).collect()
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::task::{Context, Waker};

    use super::*;
    use crate::MySqlConfig;

    #[test]
    fn a_wait_ends_when_the_polling_runtime_shuts_down() {
        // This runtime never runs a task, so nothing connects.
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        let entered = runtime.enter();
        let poller =
            Poller::new(Pool::new(MySqlConfig::from_url("mysql://localhost/app").unwrap()));
        drop(entered);
        let mut changed = pin!(poller.changed(Watch::Messages, 0));
        let mut context = Context::from_waker(Waker::noop());
        assert!(changed.as_mut().poll(&mut context).is_pending());
        drop(runtime);
        assert!(changed.poll(&mut context).is_ready());
    }
}
