//! Read-write locks (Q5).
//!
//! A reader holds the gate just long enough to acquire a reader slot. A writer keeps the gate, and
//! acquires and releases every slot to wait for the readers. Unlike a read, a grant proves that a
//! slot is free even after data loss, and fences the slot's previous holder. Most stores do the same
//! for all the free slots in one request (Q8).

use std::slice;
use std::sync::Arc;

use coordinator_backend_kit::__private::Precompiled;
use coordinator_core::Key;
use coordinator_core::machine::lease::Patience;
use futures_util::future::try_join_all;
use rand::RngExt;

use super::gate::{Gate, PASS_TIMEOUT};
use super::keys::{OwnerTag, READER, RW_GATE, RW_QUEUE, WRITER};
use super::lines::Turn;
use super::request::Request;
use super::watch::{poll_backoff, wait_for_slot};
use super::{Lock, LockConfig, Mode};
use crate::errors::AcquireError;
use crate::lease::{CampaignResult, Role};
use crate::node::inner::NodeInner;

/// How many reader slots a `try_` call checks concurrently. It can't retry a request that times
/// out, so its requests must not queue behind each other for long on a slow store.
const SINGLE_ATTEMPT_BATCH: usize = 16;

/// A handle to a distributed read-write lock, which is held by either one writer or up to
/// [`Self::MAX_READERS`] readers. Cheap to clone. It is independent of a [`Lock`] with the same name.
///
/// Each writer's fencing token is higher than the previous writer's. Readers' tokens can't be
/// compared with each other or with a writer's, but the stores' fenced writes accept either guard.
///
/// # Deadlocks
/// New readers queue behind a waiting writer, so readers can't starve it. As a result, acquiring a
/// second read lock while you hold one can deadlock. Read locks can't be upgraded either, so
/// release yours before you acquire the write lock.
///
/// # Example
/// ```
/// use coordinator_node::{Node, RunError, WorkResult};
/// # async fn search() -> WorkResult { Ok(()) }
/// # async fn rebuild(_: coordinator_node::FencingToken) -> WorkResult { Ok(()) }
///
/// async fn rebuild_and_search(node: &Node) -> Result<(), RunError> {
///     let index = node.rw_lock("index");
///     index.write().run(async |held| rebuild(held.token()?).await).await?;
///     index.read().run(async |_| search().await).await
/// }
/// ```
#[derive(Debug, Clone)]
pub struct RwLock(Lock);

impl RwLock {
    /// The maximum number of concurrent readers. Additional readers wait.
    // This is part of the stored format, because a writer must check every slot a reader may use.
    pub const MAX_READERS: u16 = 64;

    pub(crate) fn new(node: &Arc<NodeInner>, config: LockConfig) -> Self {
        Self(Lock::with_mode(node, config, Mode::Write))
    }

    /// Returns a handle for shared access. Its `try_` methods return `None` if a writer holds or is
    /// waiting for the lock. They wait up to 2 s for other readers that are still acquiring it.
    pub fn read(&self) -> Lock {
        Lock { mode: Mode::Read, ..self.0.clone() }
    }

    /// Returns a handle for exclusive access. Acquiring it checks every reader slot, which takes
    /// one request on Postgres and Redis, a few on MySQL, and one write per slot on other stores.
    pub fn write(&self) -> Lock {
        self.0.clone()
    }
}

pub(super) fn keys(lock: &Lock) -> Vec<Key> {
    [vec![lock.key(WRITER)], reader_slots(lock), gate(lock).keys(lock)].concat()
}

fn gate(lock: &Lock) -> Gate {
    Gate { key: lock.key(RW_GATE), ticket_kind: RW_QUEUE, role: Role::Barrier }
}

fn reader_slots(lock: &Lock) -> Vec<Key> {
    lock.slots(READER, RwLock::MAX_READERS)
}

pub(super) fn read(lock: &Lock, patience: Patience) -> Precompiled<'_, CampaignResult> {
    Precompiled::new(async move {
        let request = &Request::new(lock, &lock.config)?;
        let place = (patience == Patience::Wait).then(|| gate(lock).join_line(lock));
        if let Some(place) = &place
            && let Some(slot) = request.wait_in_line(place).await?
        {
            return Ok(Some(slot));
        }
        let attempt = || async {
            let entered = match gate(lock).enter(request, patience).await? {
                None => Box::pin(enter_behind_readers(request)).await?,
                entered => entered,
            };
            let Some(entered) = entered.map(Arc::new) else {
                return Ok(None);
            };
            let turn = place.as_ref().map(|place| place.turn(Some(entered.clone())));
            let slot = request.retry(patience, || take_reader_slot(request, turn.as_ref()));
            request.while_holding(slice::from_ref(&entered), Box::pin(slot)).await
        };
        request.retry(patience, attempt).await
    })
}

/// Queues for the gate, but gives up as soon as a writer holds it.
async fn enter_behind_readers(request: &Request<'_>) -> CampaignResult {
    let gate = gate(request.lock);
    let has_writer = || async {
        let holder = request.holder(&gate.key).await?;
        let tag = holder.as_ref().and_then(|holder| OwnerTag::split(&holder.owner));
        Ok::<_, AcquireError>(matches!(tag, Some((_, OwnerTag::Writer))))
    };
    let give_up = async {
        let deadline = request.context.now() + PASS_TIMEOUT;
        let mut backoff = poll_backoff();
        while request.context.now() < deadline && !has_writer().await? {
            request.sleep(&mut backoff).await;
        }
        Ok(None)
    };
    tokio::select! {
        biased;
        result = give_up => result,
        entered = gate.enter(request, Patience::Wait) => entered,
    }
}

/// Acquires a slot while holding the gate. Only a caller that is willing to wait has a `turn`.
async fn take_reader_slot(request: &Request<'_>, turn: Option<&Turn<'_>>) -> CampaignResult {
    let mut slots = reader_slots(request.lock);
    let start = request.context.fork_random().random_range(0..slots.len());
    if !turn.is_some_and(Turn::has_others) {
        // Most slots are usually free, so guess one before reading them all.
        match request.campaign(&slots[start], Role::Slot, Patience::Once).await {
            // A former reader's transaction may be blocking just this slot (F3).
            Ok(None) | Err(AcquireError::Unavailable { .. }) => {}
            result => return result,
        }
    }
    let mut holders = request.holders(&slots).await?;
    let Some(turn) = turn else {
        return request.first_available(&slots, &holders).await;
    };
    // Start after the guess. If every turn began at the same slot, each would meet a blocked one.
    slots.rotate_left(start + 1);
    holders.rotate_left(start + 1);
    request.share(turn, &slots, &holders);
    wait_for_slot(request, &slots, holders).await
}

pub(super) fn write(lock: &Lock, patience: Patience) -> Precompiled<'_, CampaignResult> {
    Precompiled::new(async move {
        let request = &Request::new(lock, &lock.config)?;
        let slots = reader_slots(lock);
        // Don't block new readers for an attempt that is going to fail.
        if patience == Patience::Once {
            let readers = request.confirmed_holders(&slots).await?;
            if readers.iter().any(Option::is_some) {
                return Ok(None);
            }
        }
        let attempt = || async {
            let Some(gate) = gate(lock).enter(request, patience).await? else {
                return Ok(None);
            };
            let writer = exclude_readers(request, &slots, patience);
            let Some(writer) = request.while_holding(slice::from_ref(&gate), writer).await? else {
                request.release(vec![gate]).await;
                return Ok(None);
            };
            // The guard uses the gate's token, which the next reader or writer supersedes.
            Ok(Some(writer.join(vec![gate])))
        };
        request.retry(patience, attempt).await
    })
}

/// Checks that every reader has left, then acquires the lease that marks the writer as running.
async fn exclude_readers(
    request: &Request<'_>,
    slots: &[Key],
    patience: Patience,
) -> CampaignResult {
    let vacated = match request.call(&slots[0], request.store.vacate(slots)).await {
        Ok(vacated) => (vacated.len() == slots.len()).then_some(vacated),
        // A slow store may only have time for one slot per request.
        Err(AcquireError::Unavailable { .. }) => None,
        Err(error) => return Err(error),
    };
    let remaining_slots: Vec<_> = slots
        .iter()
        .enumerate()
        .filter(|&(index, _)| vacated.as_ref().is_none_or(|vacated| !vacated[index]))
        .map(|(_, slot)| slot)
        .collect();

    let batch_size = match patience {
        Patience::Once => SINGLE_ATTEMPT_BATCH,
        Patience::Wait => slots.len(),
    };
    for batch in remaining_slots.chunks(batch_size) {
        let vacated = batch.iter().map(|slot| vacate(request, slot, patience));
        if try_join_all(vacated).await?.contains(&false) {
            return Ok(None);
        }
    }
    request.campaign(&request.lock.key(WRITER), Role::Slot, patience).await
}

/// Acquires and releases a slot. Returns `false` if a reader still holds it.
async fn vacate(
    request: &Request<'_>,
    slot: &Key,
    patience: Patience,
) -> Result<bool, AcquireError> {
    let Some(held) = request.campaign(slot, Role::Barrier, patience).await? else {
        return Ok(false);
    };
    request.release(vec![held]).await;
    Ok(true)
}
