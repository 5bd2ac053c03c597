//! The lease on a granted shard.

use std::any::Any;
use std::num::NonZeroU16;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use coordinator_core::__private::item_checkpoint;
use coordinator_core::{
    Backend, Epoch, FencingToken, Incarnation, Key, Keyspace, Layout, Lease, Routing, ShardId, Work,
};
use tracing::info;

use super::consumer::Consumer;
use super::served::{KeepAlive, ServeRequest, ServedKeyspace};
use crate::lease::{LeaseState, SharedWindow};
use crate::runtime::active_work::{WorkKind, WorkTicket};

/// Identifies a single grant of a shard.
pub(crate) type GrantId = (ShardId, Epoch);

/// A way of dividing keys among shards.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum KeyHash {
    /// The keyspace's [`Routing`].
    Routing,
    /// The hash of a table's key column.
    #[allow(dead_code, reason = "table consumers are an optional feature")]
    Table,
}

/// What the shards granted to one incarnation have in common.
pub(super) struct Tenure {
    pub(super) incarnation: Incarnation,
    pub(super) window: Arc<SharedWindow>,
    pub(super) backend: Arc<Backend>,
}

/// The lease for a single grant of a shard, shared by its guards and in-flight saves. A revocation
/// is only acknowledged once the last reference is dropped, which proves that the work has stopped
/// (S4).
pub(crate) struct ShardLease {
    pub(crate) state: Arc<LeaseState>,
    pub(crate) window: Arc<SharedWindow>,
    pub(crate) shard: ShardId,
    pub(crate) token: Epoch,
    /// The item in this slot, if the keyspace is an item set.
    pub(crate) item: Option<Arc<str>>,
    /// With `checkpoint_shard`, the location of the checkpoint and its fence (N3).
    pub(crate) checkpoint_keyspace: Keyspace,
    pub(crate) checkpoint_shard: ShardId,
    pub(crate) count: NonZeroU16,
    pub(crate) routing: Routing,
    /// The shard's keyspace. This reference also keeps the backend's liveness connections open for
    /// any work that outlives the async runtime.
    pub(crate) served: Arc<ServedKeyspace>,
    /// Whether we have claimed the checkpoint with our token.
    pub(crate) claimed: AtomicBool,
    /// The consumer that keeps its position in the checkpoint.
    consumer: OnceLock<Arc<dyn Consumer>>,
    /// See [`Self::use_hash`].
    key_hash: OnceLock<KeyHash>,
    /// See [`Self::mark_consumer`].
    has_consumer: AtomicBool,
    /// Keeps the node running while any guard exists.
    _node: KeepAlive,
    /// Makes shutdown wait for this run.
    pub(crate) ticket: WorkTicket,
}

impl ShardLease {
    /// Creates the lease for a shard granted during `tenure`.
    pub(super) fn new(
        served: &Arc<ServedKeyspace>,
        request: &ServeRequest,
        (shard, token): GrantId,
        count: NonZeroU16,
        item: Option<Arc<str>>,
        tenure: &Tenure,
    ) -> Arc<Self> {
        let incarnation = tenure.incarnation;
        // The fencing token that the work sends with its writes.
        let fence = match request.layout {
            Layout::Fixed { .. } => token.into(),
            // The split's token doesn't change when a member rejoins, so use the new incarnation
            // number to fence off late writes from the previous incarnation. In all other cases,
            // the split was created after its members joined, so its token is higher.
            Layout::Dense => FencingToken::from(token).max(FencingToken::new(incarnation.get())),
        };
        let context = &served.context;
        let (checkpoint_keyspace, checkpoint_shard) = match &item {
            Some(item) => item_checkpoint(&served.keyspace, item),
            None => (served.keyspace.clone(), shard),
        };
        let work_name = served.work_name(shard, item.as_deref());
        // Fenced writes find the checkpoint by parsing this key.
        let name = format!("{checkpoint_keyspace}/{checkpoint_shard}");
        let key = Key::scoped(&context.group, "shard", &name);
        let owner = context.member_id.clone();
        let lease = Lease::new(key, owner, fence, served.store_id.clone());
        let drain_timeout = request.config.drain_timeout;
        served.lag.granted(shard, count);
        Arc::new(Self {
            state: Arc::new(tenure.window.lease(lease, tenure.backend.clone())),
            window: tenure.window.clone(),
            shard,
            token,
            item,
            checkpoint_keyspace,
            checkpoint_shard,
            count,
            routing: request.config.routing,
            served: served.clone(),
            consumer: OnceLock::new(),
            key_hash: OnceLock::new(),
            claimed: AtomicBool::new(false),
            has_consumer: AtomicBool::new(false),
            _node: request.node.clone(),
            ticket: context.work.begin(WorkKind::Ownership, work_name, drain_timeout),
        })
    }

    pub(crate) fn id(&self) -> GrantId {
        (self.shard, self.token)
    }

    pub(crate) fn work(&self) -> Work {
        self.item.as_deref().map_or(self.shard.into(), Work::from)
    }

    /// Reserves the checkpoint for a consumer, unless it is already reserved. Returns the grant's
    /// consumer, or `None` if that isn't a `C`.
    pub(crate) fn reserve_for<C: Consumer>(&self, create: impl FnOnce() -> C) -> Option<Arc<C>> {
        let consumer = self.consumer.get_or_init(|| {
            let consumer: Arc<dyn Consumer> = Arc::new(create());
            self.served.lag.insert(self.id(), &consumer);
            consumer
        });
        Arc::<dyn Any + Send + Sync>::downcast(consumer.clone()).ok()
    }

    pub(crate) fn consumer(&self) -> Option<&dyn Consumer> {
        self.consumer.get().map(Arc::as_ref)
    }

    /// Fails if the work has already used the other hash, which gives this shard other keys.
    pub(crate) fn use_hash(&self, hash: KeyHash) -> Result<(), &'static str> {
        if *self.key_hash.get_or_init(|| hash) == hash {
            return Ok(());
        }
        Err(
            "`owns` uses another hash than the `key` of `batches`, so a shard can't use both; remove \
             `owns`, because a batch only has the shard's own rows, or pass the shard hash as \
             `expression`",
        )
    }

    /// Declares that a built-in consumer saves the current attempt's position. It only saves what has
    /// been handled, so a new position is progress however soon the attempt fails (N6).
    pub(crate) fn mark_consumer(&self) {
        self.has_consumer.store(true, Ordering::Relaxed);
    }

    /// Returns whether the attempt that has just ended had a built-in consumer.
    pub(crate) fn take_consumer_mark(&self) -> bool {
        self.has_consumer.swap(false, Ordering::Relaxed)
    }

    /// Passes failed work to another member if that is likely to help (N6), and returns whether it
    /// did. The work must have stopped.
    pub(crate) fn move_if_failing(&self) -> bool {
        let work = self.work();
        let should_move = self.served.failing.should_move(&work);
        if should_move {
            info!(keyspace = %self.served.keyspace, %work, "work keeps failing; passing it to another member");
            self.served.give_up(self.id());
        }
        should_move
    }
}

impl Drop for ShardLease {
    fn drop(&mut self) {
        self.served.lag.released(self.shard);
        self.served.lease_dropped(self.id());
    }
}

impl std::fmt::Debug for ShardLease {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ShardLease")
            .field("keyspace", &self.served.keyspace)
            .field("shard", &self.shard)
            .field("token", &self.token)
            .field("state", &self.state)
            .finish_non_exhaustive()
    }
}
