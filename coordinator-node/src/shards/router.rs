//! Maps keys to their owners using the latest known assignment.

use std::collections::BTreeMap;
use std::num::NonZeroU16;
use std::sync::Arc;
use std::time::Duration;

use coordinator_core::{Document, Epoch, Keyspace, MemberId, ShardId};
use tokio_util::sync::{CancellationToken, DropGuard};
use tracing::debug;

use super::document_cache::DocumentCache;
use crate::members::{Membership, MembershipState};
use crate::runtime::backend_call;
use crate::runtime::context::Context;
use crate::runtime::portable::{sleep, timeout};
use crate::runtime::watch;

/// How long to wait before listening again after a read that found no change, to avoid spinning.
const IDLE_HINT_DELAY: Duration = Duration::from_millis(100);

/// Looks up which member owns a key. Cheap to clone. Any node can use a router, even if it doesn't
/// serve the keyspace. In an item set, the key is the item's name.
///
/// Lookups use the latest assignment this node has read. The shard may move before your request
/// arrives, so the receiving member must use its guard to check that it still owns the shard.
///
/// # Example
/// ```
/// use coordinator_node::{MemberId, Router};
///
/// /// Waits for an owner. Create `router` once with `node.router("orders")` and reuse it.
/// async fn owner(router: &mut Router, customer: &str) -> Option<MemberId> {
///     loop {
///         let owner = router.owner_of(customer);
///         if owner.is_some() || !router.changed().await {
///             return owner;
///         }
///     }
/// }
/// ```
#[derive(Clone)]
pub struct Router {
    keyspace: Keyspace,
    document: watch::Receiver<Option<Arc<Routes>>>,
    stopping: CancellationToken,
    /// Stops the background task when the last clone is dropped.
    _task: Arc<DropGuard>,
}

impl Router {
    pub(crate) fn new(context: &Arc<Context>, membership: &Membership, keyspace: Keyspace) -> Self {
        let (sender, document) = watch::channel(None);
        let follow =
            follow_assignment(context.clone(), membership.state(), keyspace.clone(), sender);
        Self {
            keyspace,
            document,
            stopping: context.stopping.clone(),
            _task: Arc::new(context.spawn_until_dropped(follow)),
        }
    }

    /// Returns the keyspace's name.
    pub fn keyspace(&self) -> &Keyspace {
        &self.keyspace
    }

    /// Returns the shard for `key`, or `None` if no assignment has been read yet.
    pub fn shard_of(&self, key: impl AsRef<[u8]>) -> Option<ShardId> {
        self.document.borrow().as_deref()?.shard_of(key.as_ref())
    }

    /// Returns the member that owns `key`, even if the key's shard is draining. In the dense
    /// layout, an absent member remains the owner during its grace period.
    ///
    /// Returns `None` if the shard is unassigned or no assignment has been read yet. Wait for
    /// [`Self::changed`] and try again.
    pub fn owner_of(&self, key: impl AsRef<[u8]>) -> Option<MemberId> {
        let latest = self.document.borrow();
        let routes = latest.as_deref()?;
        let (owner, _) = routes.document.owner(routes.shard_of(key.as_ref())?)?;
        Some(owner.clone())
    }

    /// Waits for an assignment this clone hasn't seen. Returns `false` once the node or its runtime
    /// has shut down. Cancel safe.
    pub async fn changed(&mut self) -> bool {
        tokio::select! {
            biased;
            () = self.stopping.cancelled() => false,
            changed = self.document.changed() => changed.is_ok(),
        }
    }
}

impl std::fmt::Debug for Router {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let epoch = self.document.borrow().as_ref().map(|routes| routes.document.epoch);
        f.debug_struct("Router")
            .field("keyspace", &self.keyspace)
            .field("epoch", &epoch)
            .finish_non_exhaustive()
    }
}

/// An assignment, with an index of its items if it is an item set.
struct Routes {
    document: Document,
    items: Option<BTreeMap<Box<[u8]>, ShardId>>,
}

impl Routes {
    fn new(document: Document) -> Self {
        let items = document
            .items()
            .map(|items| items.map(|(slot, name)| (name.as_bytes().into(), slot)).collect());
        Self { document, items }
    }

    fn shard_of(&self, key: &[u8]) -> Option<ShardId> {
        if let Some(items) = &self.items {
            return items.get(key).copied();
        }
        let count = u16::try_from(self.document.slots.len()).ok()?;
        Some(self.document.routing.shard_of(key, NonZeroU16::new(count)?))
    }
}

/// Reads the document whenever it may have changed.
async fn follow_assignment(
    context: Arc<Context>,
    membership: watch::Receiver<MembershipState>,
    keyspace: Keyspace,
    documents: watch::Sender<Option<Arc<Routes>>>,
) {
    let Some(store) = &context.backend.assignments else {
        // Keep the sender alive, so `changed` waits until shutdown.
        return std::future::pending().await;
    };
    let poll_interval = context.timing.renew_every();
    let mut backoff = context.retry_backoff();
    let recovery = context.recoveries.running(format!("router/{keyspace}"));
    let mut random = context.fork_random();
    let mut known_epoch: Option<Epoch> = None;
    let mut is_first_read = true;
    let mut cache = DocumentCache::default();
    let mut last_read = None;
    loop {
        let identity = membership.borrow().store_identity.clone();
        let cached = cache.get(identity.as_ref());
        let loaded = context.reload_document(&**store, &keyspace, cached, context.now());
        let mut delay = poll_interval;
        let mut listen_delay = Duration::ZERO;
        match loaded.await {
            Ok(stored) => {
                backoff.reset();
                recovery.succeeded();
                let epoch = stored.as_ref().map(|stored| stored.epoch);
                if !is_first_read && epoch == known_epoch {
                    listen_delay = IDLE_HINT_DELAY;
                }
                is_first_read = false;
                if stored != last_read
                    && let Some(stored) = &stored
                {
                    match Document::decode(stored.epoch, &stored.document) {
                        Ok(document) => {
                            documents.send_replace(Some(Arc::new(Routes::new(document))));
                        }
                        Err(error) => {
                            debug!(%keyspace, error = %error, "cannot decode the assignment");
                        }
                    }
                }
                known_epoch = epoch;
                cache.set(identity, stored.clone());
                last_read = stored;
            }
            Err(error) => {
                debug!(%keyspace, error = %error, "failed to read the assignment");
                recovery.failed(error.kind(), &error);
                delay = backoff.next(&mut random);
            }
        }
        let hint = async {
            sleep(listen_delay).await;
            backend_call::hint_or_never(store.changed(&context.group, &keyspace, known_epoch))
                .await;
        };
        drop(timeout(delay, hint).await);
    }
}
