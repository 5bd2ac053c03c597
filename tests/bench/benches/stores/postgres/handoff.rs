//! The baseline for a leader change: an advisory lock handoff followed by one commit.

use std::time::Duration;

use anyhow::Context;
use coordinator_harness::process::now;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::baseline::{Session, session};
use crate::nodes::TIMEOUT;

/// How the holder loses the lock.
#[derive(Debug, Clone, Copy)]
pub(super) enum Exit {
    /// The holder releases the lock.
    Unlocks,
    /// The holder's connection closes, as it would if the process were killed.
    Disconnects,
}

const WAITERS: usize = 2;
const TABLE: &str = "CREATE TABLE IF NOT EXISTS raw_terms (token bigint NOT NULL)";
const LOCK: &str = "SELECT pg_advisory_lock(4711)";
const UNLOCK: &str = "SELECT pg_advisory_unlock(4711)";
/// A term must be durable before its leader starts work.
const BEGIN: &str = "INSERT INTO raw_terms (token) VALUES (1)";
const WAITING: &str = "SELECT count(*) FROM pg_locks \
    WHERE locktype = 'advisory' AND objid = 4711 AND NOT granted";
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Measures the time from the holder's exit until the first waiter has committed.
pub(super) async fn measure_baseline(url: &str, exit: Exit) -> anyhow::Result<Duration> {
    let holder = session(url).await?;
    holder.batch_execute(TABLE).await?;
    holder.batch_execute(LOCK).await?;
    let (sender, mut begun) = mpsc::unbounded_channel();
    let mut waiters = JoinSet::new();
    for _ in 0..WAITERS {
        let (waiter, sender) = (session(url).await?, sender.clone());
        let begin = waiter.prepare(BEGIN).await?;
        waiters.spawn(async move {
            waiter.batch_execute(LOCK).await?;
            waiter.execute(&begin, &[]).await?;
            // The receiver may be dropped after the first result.
            sender.send(now()).ok();
            anyhow::Ok(())
        });
    }
    all_wait(&*session(url).await?).await?;
    let end = now();
    match exit {
        Exit::Unlocks => holder.batch_execute(UNLOCK).await?,
        Exit::Disconnects => drop(holder),
    }
    let first = timeout(TIMEOUT, begun.recv()).await?;
    let duration = first.context("no waiter acquired the lock")?.saturating_sub(end);
    while let Some(ended) = timeout(TIMEOUT, waiters.join_next()).await? {
        ended??;
    }
    Ok(duration)
}

async fn all_wait(inspector: &Session) -> anyhow::Result<()> {
    let waiting = async {
        loop {
            let row = inspector.query_one(WAITING, &[]).await?;
            if usize::try_from(row.get::<_, i64>(0))? == WAITERS {
                return anyhow::Ok(());
            }
            sleep(POLL_INTERVAL).await;
        }
    };
    timeout(TIMEOUT, waiting).await?
}
