//! The fleet's worker processes, which run this executable again.

use std::cell::Cell;
use std::env;
use std::sync::Arc;

use anyhow::Result;
use coordinator_harness::process::now;
use coordinator_node::{Lock, LockGuard, Node};
use tokio_postgres::Statement;

use crate::peers::protocol::{Client, TTL, serve};
use crate::postgres::baseline::{Session, session};
use crate::{postgres, redis};

pub(super) const GROUP: &str = "fleet";

pub(super) const OURS: &str = "coordinator-worker";
pub(super) const POSTGRES: &str = "postgres-worker";
pub(super) const REDIS: &str = "redis-worker";
#[cfg(feature = "mysql")]
pub(super) const MYSQL: &str = "mysql-worker";
pub(super) const INSERT: &str = "inserting-application";
pub(super) const NOTIFY: &str = "notifying-application";

/// A worker rotates through this many names, because one lock is limited to 1,000 grants a second.
const NAMES: usize = 8;

/// Runs a client if the arguments are `CLIENT URL NAME`.
pub(crate) fn run_as_client() -> Option<Result<()>> {
    let arguments: Vec<_> = env::args().skip(1).collect();
    let [client, url, name] = &arguments[..] else {
        return None;
    };
    Some(match client.as_str() {
        OURS => serve(Worker::start(url, name), now),
        POSTGRES => serve(postgres::BaselineLock::new(url, name, 0), now),
        REDIS => serve(redis::BaselineLock::new(url, name, 0), now),
        #[cfg(feature = "mysql")]
        MYSQL => serve(crate::mysql::BaselineLock::new(url, name), now),
        INSERT => serve(Application::connect(url, "id"), now),
        NOTIFY => serve(Application::connect(url, "pg_notify('orders', '')"), now),
        _ => return None,
    })
}

struct Worker {
    locks: Vec<Lock>,
    next: Cell<usize>,
    _node: Node,
}

impl Worker {
    async fn start(url: &str, name: &str) -> Result<Self> {
        let node = Node::builder(GROUP).url(url).ttl(TTL).start().await?;
        let lock = |number| node.lock(format!("{name}-{number}"));
        Ok(Self { locks: (0..NAMES).map(lock).collect(), next: Cell::new(0), _node: node })
    }
}

impl Client for Worker {
    type Guard = LockGuard;

    async fn acquire(&self) -> Result<LockGuard> {
        self.next.update(|index| (index + 1) % NAMES);
        Ok(self.locks[self.next.get()].acquire().await?)
    }

    async fn release(&self, guard: LockGuard) -> Result<()> {
        Ok(guard.release().await?)
    }
}

impl Client for postgres::BaselineLock {
    type Guard = i64;

    async fn acquire(&self) -> Result<i64> {
        Self::acquire(self).await
    }

    async fn release(&self, token: i64) -> Result<()> {
        Self::release(self, token, None).await
    }
}

/// Commits one row per cycle, instead of taking a lock.
struct Application {
    session: Arc<Session>,
    insert: Statement,
}

impl Application {
    async fn connect(url: &str, returning: &str) -> Result<Self> {
        let session = session(url).await?;
        let table = "CREATE TABLE IF NOT EXISTS orders (id bigserial PRIMARY KEY)";
        session.batch_execute(table).await?;
        let insert = format!("INSERT INTO orders DEFAULT VALUES RETURNING {returning}");
        let insert = session.prepare(&insert).await?;
        Ok(Self { session, insert })
    }
}

impl Client for Application {
    type Guard = ();

    async fn acquire(&self) -> Result<()> {
        self.session.execute(&self.insert, &[]).await?;
        Ok(())
    }

    async fn release(&self, (): ()) -> Result<()> {
        Ok(())
    }
}
