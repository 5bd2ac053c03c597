//! The client processes for Coordinator and `pg_advisory_lock`, which run this executable again.

use std::env;
use std::sync::Arc;

use anyhow::Result;
use coordinator_harness::process::now;
use coordinator_node::{Election, Leadership, Lock, LockGuard, Node};
use tokio_postgres::Statement;

use super::protocol::{Client, TTL, serve};
use crate::postgres::baseline::{Session, session};

pub(super) const LOCK: &str = "coordinator-lock";
pub(crate) const ELECTION: &str = "coordinator-election";
pub(super) const ADVISORY: &str = "advisory-lock";

/// Runs a client if the arguments are `CLIENT URL NAME`.
pub(crate) fn run_as_client() -> Option<Result<()>> {
    let arguments: Vec<_> = env::args().skip(1).collect();
    let [client, url, name] = &arguments[..] else {
        return None;
    };
    match client.as_str() {
        LOCK => Some(serve(Ours::start(url, name, |node| node.lock("x")), now)),
        ELECTION => Some(serve(Ours::start(url, name, |node| node.election("x")), now)),
        ADVISORY => Some(serve(Advisory::connect(url, name), now)),
        _ => None,
    }
}

/// A lock or election, used through the public API.
struct Ours<T> {
    handle: T,
    _node: Node,
}

impl<T> Ours<T> {
    async fn start(url: &str, group: &str, handle: fn(&Node) -> T) -> Result<Self> {
        let node = Node::builder(group).url(url).ttl(TTL).start().await?;
        Ok(Self { handle: handle(&node), _node: node })
    }
}

impl Client for Ours<Lock> {
    type Guard = LockGuard;

    async fn acquire(&self) -> Result<LockGuard> {
        Ok(self.handle.acquire().await?)
    }

    async fn release(&self, guard: LockGuard) -> Result<()> {
        Ok(guard.release().await?)
    }
}

impl Client for Ours<Election> {
    type Guard = Leadership;

    async fn acquire(&self) -> Result<Leadership> {
        Ok(self.handle.campaign().await?)
    }

    async fn release(&self, leadership: Leadership) -> Result<()> {
        Ok(leadership.resign().await?)
    }
}

/// A session-level advisory lock.
struct Advisory {
    session: Arc<Session>,
    lock: Statement,
    unlock: Statement,
}

impl Advisory {
    async fn connect(url: &str, name: &str) -> Result<Self> {
        let session = session(url).await?;
        let call = |function| format!("SELECT {function}(hashtext('{name}'))");
        Ok(Self {
            lock: session.prepare(&call("pg_advisory_lock")).await?,
            unlock: session.prepare(&call("pg_advisory_unlock")).await?,
            session,
        })
    }
}

impl Client for Advisory {
    type Guard = ();

    async fn acquire(&self) -> Result<()> {
        self.session.execute(&self.lock, &[]).await?;
        Ok(())
    }

    async fn release(&self, (): ()) -> Result<()> {
        self.session.execute(&self.unlock, &[]).await?;
        Ok(())
    }
}
