//! Manual shard handling for `Node::shards`.

use std::collections::BTreeMap;
use std::sync::Arc;

use coordinator_backend_kit::Mutex;
use tokio::sync::Notify;
use tracing::warn;

use super::OwnedShard;
use crate::errors::AcquireError;
use crate::node::Node;
use crate::node::inner::NodeInner;
use crate::shards::keyspace::{GrantId, Service, ShardConfig, ShardHandler, ShardLease, Stop};

/// Yields shards as they are granted to this node, for work that doesn't fit the one-task-per-shard
/// model.
///
/// A shard that is revoked before [`Self::next`] returns it is released automatically. Dropping
/// this value stops serving the keyspace and asks all outstanding shards to drain.
///
/// # Example
/// ```
/// use coordinator_node::{AcquireError, Node};
///
/// async fn serve(node: &Node) -> Result<(), AcquireError> {
///     let mut shards = node.shards("rooms").await?;
///     while let Some(shard) = shards.next().await {
///         tokio::spawn(async move {
///             println!("open room {}", shard.id());
///             let _ = shard.until_drain(std::future::pending::<()>()).await;
///             println!("close room {}", shard.id()); // dropping `shard` hands it off
///         });
///     }
///     Ok(())
/// }
/// ```
#[must_use = "dropping this stops serving the keyspace"]
#[derive(Debug)]
pub struct Shards {
    service: Service,
    queue: Arc<Queue>,
}

impl Shards {
    pub(super) async fn begin(
        node: &Arc<NodeInner>,
        config: ShardConfig,
    ) -> Result<Self, AcquireError> {
        let layout = config.fixed_layout();
        let queue = Arc::new(Queue::default());
        let handler = queue.clone();
        let service =
            Service::begin(&node.keyspaces, node.clone(), config, layout, handler, Stop::Drain)
                .await?;
        Ok(Self { service, queue })
    }

    /// Waits for the next shard granted to this node. Drop the shard once your work on it has
    /// stopped. If you drop it before being asked to drain, it sits idle until it is revoked.
    ///
    /// Returns `None` when the node shuts down. Also returns `None`, and logs a warning, if the
    /// stored keyspace has a different layout or the node's runtime has shut down. Cancel safe.
    pub async fn next(&mut self) -> Option<OwnedShard> {
        loop {
            let arrived = self.queue.arrived.notified();
            if let Some((_, lease)) = self.queue.leases.lock().pop_first() {
                return Some(OwnedShard::unsupervised(lease));
            }
            tokio::select! {
                biased;
                ended = self.service.ended() => {
                    if let Err(error) = ended {
                        warn!(%error, "no more shards will be granted");
                    }
                    return None;
                }
                () = arrived => {}
            }
        }
    }
}

/// Passes each granted shard to `forward` until the node shuts down. Unlike
/// [`Sharding::run`](crate::Sharding::run), this allocates neither a task nor restart state for a
/// shard.
pub async fn forward_shards(
    node: &Node,
    config: ShardConfig,
    forward: impl Fn(OwnedShard) + Send + Sync + 'static,
) -> Result<(), AcquireError> {
    let layout = config.fixed_layout();
    let handler = Arc::new(Forwarder(forward));
    let node = &node.inner;
    let begin = Service::begin(&node.keyspaces, node.clone(), config, layout, handler, Stop::Drop);
    let service = match begin.await {
        Err(AcquireError::ShuttingDown { .. }) => return Ok(()),
        service => service?,
    };
    let ended = service.ended().await;
    ended.and(service.finish().await)
}

struct Forwarder<F>(F);

impl<F: Fn(OwnedShard) + Send + Sync + 'static> ShardHandler for Forwarder<F> {
    fn start(&self, lease: Arc<ShardLease>) {
        self.0(OwnedShard::unsupervised(lease));
    }

    fn withdraw(&self, _: GrantId) {}
}

/// Granted shards not yet returned by `next`. Bounded by the shard count.
#[derive(Debug, Default)]
struct Queue {
    leases: Mutex<BTreeMap<GrantId, Arc<ShardLease>>>,
    arrived: Notify,
}

impl ShardHandler for Queue {
    fn start(&self, lease: Arc<ShardLease>) {
        self.leases.lock().insert(lease.id(), lease);
        self.arrived.notify_one();
    }

    fn withdraw(&self, id: GrantId) {
        let withdrawn = self.leases.lock().remove(&id);
        // Drop the lease outside the lock because dropping it acknowledges its revocation.
        drop(withdrawn);
    }
}
