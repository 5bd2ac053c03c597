//! The [`Node`] handle and its lifecycle.

pub(crate) mod builder;
pub(crate) mod connect;
pub(crate) mod drain_guard;
pub(crate) mod health;
pub(crate) mod inner;
#[cfg(feature = "memory")]
pub(crate) mod memory_stores;
pub(crate) mod operator;
pub(crate) mod shown_url;

use std::fmt;
use std::sync::Arc;

use coordinator_core::{Group, Guarantees, MemberId};

use crate::bus::Bus;
use crate::election::{Election, ElectionConfig};
use crate::errors::ShutdownError;
use crate::lock::{Lock, LockConfig, MultiLock, RwLock, Semaphore};
use crate::members::Members;
use crate::node::health::Health;
use crate::node::inner::NodeInner;
use crate::runtime::context::guarantees;
use crate::runtime::opened_store::StoreHandle;

/// A member of a group, and the entry point for elections, locks, membership, sharding and the bus.
/// A node can use one backend or combine several.
///
/// Cheap to clone. The node shuts down in the background once all its clones, elections, locks,
/// schedules, shardings and guards have been dropped. Call [`Node::shutdown`] to shut down
/// explicitly and wait for the result. A bus, subscription, router, observer or [`Members`] handle
/// doesn't keep the node running.
///
/// # Example
/// A process only needs one node. See [`NodeBuilder`](crate::NodeBuilder) for how to start it.
///
/// ```
/// # use std::time::Duration;
/// use coordinator_node::{Node, WorkResult};
///
/// async fn serve(node: Node) -> WorkResult {
///     let result = tokio::try_join!(
///         node.election("scheduler").run(async |term| {
///             while term.tick(Duration::from_secs(60)).await { /* only the leader runs this */ }
///             Ok(())
///         }),
///         node.sharding("orders").run(async |shard| {
///             while shard.tick(Duration::from_secs(1)).await { /* one owner per shard */ }
///             Ok(())
///         }),
///     );
///     node.shutdown().await?; // even on error, so other members take over promptly
///     result?;
///     Ok(())
/// }
/// ```
///
/// # Runtime
/// The node's tasks, including its shard and item work, run on the tokio runtime that started the
/// node. As long as that runtime keeps running, you can use and drop the node, its handles and its
/// guards on any thread and any executor. Such calls get their timers from one helper thread, which
/// starts on first use. Store-specific calls, such as fenced writes, still need a tokio runtime.
///
/// Once the node's runtime shuts down, calls fail with
/// [`AcquireError::RuntimeEnded`](crate::AcquireError::RuntimeEnded) or a store or bus error, and
/// subscriptions and observers close. For this reason, don't share a node between `#[tokio::test]`
/// functions. A single-threaded runtime only runs inside `block_on`, so a synchronous program needs
/// a multi-threaded one:
///
/// ```
/// use coordinator_node::{AcquireError, Node, Topic};
/// use futures_executor::block_on;
///
/// let runtime = tokio::runtime::Runtime::new()?;
/// # let store = coordinator_memory::MemoryStore::new();
/// # let builder = || Node::builder("billing").backend(store.connect("a"));
/// let node = runtime.block_on(builder().start())?;
///
/// // This thread has no runtime.
/// let token = block_on(node.lock("report").run(async |held| Ok(held.token()?)))?;
/// let held = block_on(node.lock("report").acquire())?;
/// assert!(held.token()? > token);
/// std::thread::spawn(move || drop(held));
/// let mut news = block_on(node.bus().subscribe(&Topic::<String>::new("news")).into_future())?;
///
/// // An election keeps the node running, but a subscription doesn't.
/// let election = node.election("scheduler");
/// drop(node);
/// block_on(election.run(async |_term| Ok(())))?;
/// drop(election);
/// assert!(block_on(news.next()).is_none());
///
/// let node = runtime.block_on(builder().start())?;
/// drop(runtime);
/// let refused = block_on(node.lock("report").acquire());
/// assert!(matches!(refused, Err(AcquireError::RuntimeEnded { .. })));
/// # Ok::<(), coordinator_node::BoxError>(())
/// ```
#[derive(Clone)]
pub struct Node {
    pub(crate) inner: Arc<NodeInner>,
    #[cfg_attr(
        not(any(feature = "mysql", feature = "postgres", feature = "redis")),
        expect(dead_code, reason = "only read by the store accessors")
    )]
    pub(crate) store: StoreHandle,
}

impl Node {
    /// Returns this member's name.
    pub fn id(&self) -> &MemberId {
        &self.inner.context.member_id
    }

    /// Returns the group's name.
    pub fn group(&self) -> &Group {
        &self.inner.context.group
    }

    /// Returns a handle to the named election. At most one member of the group is the leader at any
    /// time.
    pub fn election(&self, config: impl Into<ElectionConfig>) -> Election {
        Election::new(&self.inner, config.into())
    }

    /// Returns a handle to the named lock. At most one member of the group holds the lock at any
    /// time.
    pub fn lock(&self, config: impl Into<LockConfig>) -> Lock {
        Lock::new(&self.inner, config.into())
    }

    /// Returns a handle that holds all the named locks as one. They are the same locks as
    /// [`Self::lock`]'s, and you can list them in any order.
    pub fn locks(&self, names: impl IntoIterator<Item: Into<LockConfig>>) -> MultiLock {
        MultiLock::new(&self.inner, names.into_iter().map(Into::into).collect())
    }

    /// Returns a handle to the named read-write lock, which has either one writer or many readers.
    pub fn rw_lock(&self, config: impl Into<LockConfig>) -> RwLock {
        RwLock::new(&self.inner, config.into())
    }

    /// Returns a handle to the named semaphore. At most `limit` tasks in the group hold a permit at
    /// any time. The limit must be between 1 and [`Semaphore::MAX_LIMIT`].
    pub fn semaphore(&self, config: impl Into<LockConfig>, limit: u16) -> Semaphore {
        Semaphore::new(&self.inner, config.into(), limit)
    }

    /// Returns a handle to the group's message bus.
    pub fn bus(&self) -> Bus {
        self.inner.bus.clone()
    }

    /// Returns a view of the group's live members, including this node. The handle tracks which
    /// changes you have seen, so reuse it when watching for changes.
    pub fn members(&self) -> Members {
        Members::new(&self.inner.membership)
    }

    /// Returns the Postgres backend opened by [`NodeBuilder::url`](crate::NodeBuilder::url), for
    /// example to use its outbox. Requires the `postgres` feature.
    ///
    /// Returns `None` for other stores, or if you supplied the backend yourself. In the latter
    /// case, keep your own clone of the backend.
    ///
    /// ```
    /// # use coordinator_node::{Node, postgres::Outbox};
    /// fn outbox(node: &Node) -> Option<Outbox> {
    ///     node.postgres()?.outbox(node.group(), node.id())
    /// }
    /// ```
    #[cfg(feature = "postgres")]
    pub fn postgres(&self) -> Option<&coordinator_postgres::PostgresBackend> {
        self.store.as_ref()?.downcast_ref()
    }

    /// Returns the Redis backend opened by [`NodeBuilder::url`](crate::NodeBuilder::url), for
    /// example to make fenced writes. Requires the `redis` feature.
    ///
    /// Returns `None` for other stores, or if you supplied the backend yourself. In the latter
    /// case, keep your own clone of the backend.
    ///
    /// ```
    /// # use coordinator_node::{Leadership, Node, WorkResult};
    /// async fn report(node: &Node, term: &Leadership) -> WorkResult {
    ///     let redis = node.redis().ok_or("this job needs a `redis:` URL")?;
    ///     redis.fenced(term).set("report", "done").apply().await?;
    ///     Ok(())
    /// }
    /// ```
    #[cfg(feature = "redis")]
    pub fn redis(&self) -> Option<&coordinator_redis::RedisBackend> {
        self.store.as_ref()?.downcast_ref()
    }

    /// Returns the MySQL backend if the node was started with a `mysql:` or `mariadb:` URL. Use it
    /// to fence your own transactions.
    #[cfg(feature = "mysql")]
    pub fn mysql(&self) -> Option<&coordinator_mysql::MySqlBackend> {
        self.store.as_ref()?.downcast_ref()
    }

    /// Returns a snapshot of the node's health.
    pub fn health(&self) -> Health {
        Health::of(&self.inner)
    }

    /// Returns the guarantees detected for each part of the backend, except the bus.
    pub fn guarantees(&self) -> Vec<Guarantees> {
        guarantees(&self.inner.context.backend)
    }

    /// Completes when the node starts shutting down or its runtime stops. Combine it with
    /// [`Self::hold_drain`] to shut down a server gracefully. Cancel safe.
    pub fn draining(&self) -> impl Future<Output = ()> + Send + 'static + use<> {
        let draining = self.inner.context.draining.clone();
        let runtime_ended = self.inner.context.runtime_ended.clone();
        async move {
            runtime_ended.run_until_cancelled(draining.cancelled()).await;
        }
    }

    /// Shuts the node down gracefully.
    ///
    /// The node asks all work to drain, waits up to each task's drain timeout, releases its leases
    /// and leaves the group. Repeated calls wait for the same shutdown. If you drop the future, the
    /// shutdown continues in the background.
    ///
    /// Drop or release your own guards first. The node can't tell a guard that is merely in scope
    /// from work in progress, so it waits for the drain timeout and then fails with
    /// [`ShutdownError::Overran`].
    ///
    /// # Draining
    /// The node immediately stops campaigning in elections and hands off its shards. Locks and the
    /// bus keep working until draining ends. That happens when all terms, shards, locks and [drain
    /// guards](Self::hold_drain) have been released, or when the longest drain timeout (including
    /// the node's own) expires.
    ///
    /// If you acquire a lock while the node is draining, the work under that lock is immediately
    /// asked to drain and must finish by the node's drain deadline. That work can still acquire
    /// nested locks, but they don't extend the drain any further. A task that is only waiting for a
    /// lock doesn't delay shutdown.
    ///
    /// # Connections
    /// If the node was started with a URL, it also closes its connections and files, even if handles
    /// to it remain. Later queries, such as [`Self::leader_of`], connect just for that request. The
    /// connections stay open while work is still running, or if you have kept a clone of the backend.
    /// They reopen if you give the backend to another node.
    ///
    /// A backend that you supplied yourself stays open until you drop it.
    ///
    /// # Errors
    /// Fails if work exceeds its drain timeout or the store doesn't confirm the shutdown. The node
    /// stops regardless, and any unreleased leases expire.
    pub async fn shutdown(&self) -> Result<(), ShutdownError> {
        self.inner.shut_down().await
    }
}

impl fmt::Debug for Node {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Node")
            .field("group", self.group())
            .field("member", self.id())
            .finish_non_exhaustive()
    }
}
