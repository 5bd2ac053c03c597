//! Sharding: splits a keyspace among the members that serve it, with at most one owner per shard.
//!
//! [`planner`] assigns shards to members, and [`keyspace`] runs the shards assigned to this node.
//! The other submodules implement the public API.

mod checkpoint;
pub(crate) mod failing;
mod guard;
mod item_source;
mod items;
pub(crate) mod keyspace;
mod list_check;
mod manual;
pub(crate) mod planner;
mod router;
mod run;
mod sharding;

use std::future::Future;

use coordinator_core::{BoxError, Keyspace, Layout};

pub use guard::{DenseShard, OwnedShard};
#[cfg(feature = "schedule")]
pub(crate) use item_source::Fetch;
pub use item_source::{ItemSource, local_source};
pub use items::{ItemConfig, Items, OwnedItem, item_failed, item_finished};
pub use manual::{Shards, forward_shards};
pub use router::Router;
pub use sharding::Sharding;

use crate::errors::{AcquireError, RunError};
use crate::node::Node;
use crate::shards::keyspace::ShardConfig;

impl Node {
    /// Returns a handle for serving a sharded keyspace. Each shard is owned by at most one of the
    /// members that serve the keyspace.
    pub fn sharding(&self, config: impl Into<ShardConfig>) -> Sharding {
        Sharding { node: self.inner.clone(), config: config.into() }
    }

    /// Serves a sharded keyspace, running `work` for each shard this member owns.
    ///
    /// Each shard runs in its own task, which starts when the shard is granted and is asked to
    /// drain when the shard is revoked. The task is canceled if it exceeds the drain timeout or the
    /// lease is lost. The shard is only handed off once both the work and its guard have been
    /// dropped.
    ///
    /// `work` must be a function, or a closure that returns a `'static` future. For an `async move`
    /// closure with captures, use [`Node::sharding`].
    ///
    /// If the work returns `Ok` without being asked to drain, it doesn't run again until the shard
    /// is granted again. If it fails or panics, it is restarted according to
    /// [`ShardConfig::on_error`], and the error is logged as a warning and listed in
    /// [`Health::failing`](crate::Health::failing). The start of the error is also stored, so that
    /// `coordinator status` can show it. A shard that keeps failing moves to a healthy member, if
    /// there is one.
    ///
    /// Move CPU-heavy or blocking code to `spawn_blocking`. Blocking the runtime lets leases
    /// expire, which causes a restart loop. A blocking task can't be canceled, so move the guard
    /// into it and check `token()` between steps.
    ///
    /// If the work fails after moving its guard to another task, the guard signals that task to
    /// drain. The work doesn't restart until the guard is dropped, after which the guard's views
    /// report the lease as lost.
    ///
    /// Returns once the node is shutting down and all shard work has stopped. Dropping this future
    /// cancels the work without draining. The node then stops serving the keyspace and hands off
    /// its shards in the background.
    ///
    /// # Errors
    /// - [`AcquireError::Rejected`] if a setting is invalid, this node already serves the keyspace,
    ///   or the stored keyspace has a different shard count, layout or routing.
    /// - [`AcquireError::MissingPart`] if the backend lacks `locks`, `members` or `assignments`.
    /// - [`RunError::Work`] if the work fails with [`OnError::Stop`](crate::OnError::Stop) set. The
    ///   other shards drain first.
    /// - [`RunError::Lost`] if the work exceeds its drain timeout during shutdown.
    pub async fn run_shards<F, Fut>(
        &self,
        config: impl Into<ShardConfig>,
        work: F,
    ) -> Result<(), RunError>
    where
        F: Fn(OwnedShard) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Result<(), BoxError>> + Send + 'static,
    {
        let config = config.into();
        let layout = config.fixed_layout();
        run::run::<OwnedShard, F, Fut>(&self.inner, config, layout, work).await
    }

    /// Like [`Node::run_shards`], but with exactly one shard per member. Any membership change
    /// repartitions the keyspace, unless a statically named member rejoins within the grace period.
    ///
    /// # Errors
    /// See [`Node::run_shards`].
    pub async fn run_dense<F, Fut>(
        &self,
        config: impl Into<ShardConfig>,
        work: F,
    ) -> Result<(), RunError>
    where
        F: Fn(DenseShard) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Result<(), BoxError>> + Send + 'static,
    {
        run::run::<DenseShard, F, Fut>(&self.inner, config.into(), Layout::Dense, work).await
    }

    /// Serves a keyspace manually, for work that doesn't fit the one-task-per-shard model. Retries
    /// through outages. The node stops serving the keyspace when you drop the returned value.
    ///
    /// # Errors
    /// See [`Node::run_shards`].
    pub async fn shards(&self, config: impl Into<ShardConfig>) -> Result<Shards, AcquireError> {
        Shards::begin(&self.inner, config.into()).await
    }

    /// Returns a router for looking up which member owns a key. This node doesn't have to serve the
    /// keyspace. A new router reports no owners until it has read from the store, so create one and
    /// reuse it.
    pub fn router(&self, keyspace: impl Into<Keyspace>) -> Router {
        Router::new(&self.inner.context, keyspace.into())
    }
}
