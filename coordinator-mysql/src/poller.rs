//! Polls everything that this process is waiting for with a single query.

use std::collections::BTreeMap;
use std::sync::Arc;

use coordinator_backend_kit::{Mutex, Waiters};
use tokio::time::sleep;

use crate::address::Id;
use crate::error::StoreResult;
use crate::pool::Pool;
use crate::statement::Statement;
use crate::task::Task;

/// The maximum number of IDs per query.
const CHUNK: usize = 1000;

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
        Self {
            pool,
            waiters: Arc::default(),
            task: Task::default(),
        }
    }

    /// Waits until the number may differ from `known`, or a poll fails.
    pub(crate) async fn changed(&self, watch: Watch, known: u64) {
        let mut waiter = self.waiters.lock().add(watch);
        self.task.keep_running(&self.pool.spawner, || {
            run(self.pool.clone(), self.waiters.clone())
        });
        while waiter.notified().await == Some(known) {}
    }

    /// Wakes this process's waiters after one of its own writes.
    pub(crate) fn wake(&self, watch: Watch) {
        self.waiters.lock().notify(&watch, None);
    }
}

async fn run(pool: Arc<Pool>, waiters: Arc<Mutex<Waiters<Watch>>>) {
    loop {
        sleep(pool.config().poll_interval).await;
        let watches: Vec<_> = waiters.lock().topics().copied().collect();
        for chunk in watches.chunks(CHUNK) {
            // After a failure, each waiter's own read reports the error.
            let found = poll(&pool, chunk).await.ok();
            let waiters = waiters.lock();
            for watch in chunk {
                let id = match *watch {
                    Watch::Record(id) | Watch::Group(id) => id,
                    Watch::Messages => Id::default(),
                };
                waiters.notify(
                    watch,
                    found.as_ref().map(|it| it.get(&id).copied().unwrap_or(0)),
                );
            }
        }
    }
}

async fn poll(pool: &Arc<Pool>, watches: &[Watch]) -> StoreResult<BTreeMap<Id, u64>> {
    let (mut records, mut groups, mut queries) = (Vec::new(), Vec::new(), Vec::new());
    for watch in watches {
        match *watch {
            Watch::Record(id) => records.push(id),
            Watch::Group(id) => groups.push(id),
            Watch::Messages => queries.push(format!(
                "SELECT {}, MAX(id) FROM {{p}}_message",
                Id::default()
            )),
        }
    }
    for (source, ids) in [
        ("revision FROM {p}_record", records),
        ("number + reports FROM {p}_counter", groups),
    ] {
        if !ids.is_empty() {
            queries.push(format!(
                "SELECT id, {source} WHERE id IN ({})",
                Id::list(ids.into_iter())
            ));
        }
    }
    let rows = pool
        .read(Statement::new(queries.join(" UNION ALL ")))
        .await?;
    rows.iter()
        .map(|row| Ok((Id::from_bytes(row.bytes(0)?)?, row.number(1)?)))
        .collect()
}
