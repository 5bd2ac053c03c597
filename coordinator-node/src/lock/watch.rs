//! Waits for leases to change hands, without joining the store's wait queues.

use std::collections::BTreeSet;
use std::slice;
use std::time::Duration;

use coordinator_core::machine::lease::Patience;
use coordinator_core::{Backoff, Holder, Key, LockError};

use super::request::Request;
use crate::errors::AcquireError;
use crate::lease::{CampaignResult, Role};
use crate::runtime::backend_call::hint_or_never;

/// Returns the delays between reads that don't rely on change hints.
pub(super) fn poll_backoff() -> Backoff {
    Backoff::new(Duration::from_millis(4), Duration::from_millis(500))
}

/// Acquires one of the slots, waiting for one to be free. `holders` is a recent read of them.
///
/// Queuing for every slot would briefly take more than one, and could leave the others reserved
/// for a caller that no longer needs them (P2). This watches the slots instead.
pub(super) async fn wait_for_slot(
    request: &Request<'_>,
    slots: &[Key],
    mut holders: Vec<Option<Holder>>,
) -> CampaignResult {
    let mut watch = Watch::new(request, slots);
    loop {
        if let Some(held) = request.first_free(slots, &holders, Role::Slot).await? {
            return Ok(Some(held));
        }
        let hinted = watch.wait(&holders).await?;
        // A hint usually means a release, so save a round trip by not reading the slots first.
        if !watch.was_spurious
            && let Some(slot) = hinted
            && let Some(held) = request.campaign(slot, Role::Slot, Patience::Once).await?
        {
            return Ok(Some(held));
        }
        let latest = watch.read(&holders, hinted).await?;
        if same_grants(&latest, &holders)
            && let Some(held) = take_from_crashed(request, slots, &latest).await?
        {
            return Ok(Some(held));
        }
        holders = latest;
    }
}

/// Requests one slot of each other process. A store that detects crashes may keep reporting a dead
/// holder until a new grant replaces it (P15).
async fn take_from_crashed(
    request: &Request<'_>,
    slots: &[Key],
    holders: &[Option<Holder>],
) -> CampaignResult {
    if !request.store.capabilities().pauses {
        return Ok(None);
    }
    let mut tried_instances = BTreeSet::from([request.context.instance]);
    for (slot, holder) in slots.iter().zip(holders) {
        let Some(holder) = holder else { continue };
        let is_untried = tried_instances.insert(holder.instance);
        if is_untried && let Some(held) = request.campaign(slot, Role::Slot, Patience::Once).await?
        {
            return Ok(Some(held));
        }
    }
    Ok(None)
}

/// Waits until `grant` is no longer the lease on `key`.
pub(super) async fn grant_ended(
    request: &Request<'_>,
    key: &Key,
    grant: &Holder,
) -> Result<(), AcquireError> {
    let mut watch = Watch::new(request, slice::from_ref(key));
    let mut holders = vec![request.holder(key).await?];
    while holders.iter().flatten().any(|holder| holder.token == grant.token) {
        let hinted = watch.wait(&holders).await?;
        holders = watch.read(&holders, hinted).await?;
    }
    Ok(())
}

struct Watch<'a> {
    request: &'a Request<'a>,
    /// Never empty.
    keys: &'a [Key],
    /// Polls in case a hint is lost or the store sends none.
    poll: Backoff,
    /// Limits the rate of reads if hints are spurious, as they are for renewals on some stores.
    throttle: Backoff,
    was_spurious: bool,
}

impl<'a> Watch<'a> {
    fn new(request: &'a Request<'a>, keys: &'a [Key]) -> Self {
        let poll = if request.store.capabilities().wakes {
            Backoff::new(Duration::from_millis(500), Duration::from_secs(2))
        } else {
            poll_backoff()
        };
        let throttle = Backoff::new(Duration::from_millis(2), Duration::from_millis(50));
        Self { request, keys, poll, throttle, was_spurious: false }
    }

    /// Waits until the holders may differ from `known`. Returns the hinted key, if any.
    async fn wait(&mut self, known: &[Option<Holder>]) -> Result<Option<&'a Key>, AcquireError> {
        let request = self.request;
        let keys = self.keys;
        let _waiting = request.context.admission.waiting();
        if self.was_spurious {
            request.sleep(&mut self.throttle).await;
        }
        let mut changed = None;
        let hint = hint_or_never(async {
            changed = keys.get(request.store.any_changed(keys).await?);
            Ok::<_, LockError>(())
        });
        let polled = async {
            // A lease may have changed before we subscribed.
            if same_grants(&request.holders(keys).await?, known) {
                request.sleep(&mut self.poll).await;
            }
            Ok::<_, AcquireError>(())
        };
        tokio::select! {
            biased;
            // The next read reports the shutdown.
            () = request.context.work.closed().cancelled() => {}
            () = hint => {}
            result = polled => result?,
        }
        Ok(changed)
    }

    /// Reads the holders after [`Self::wait`] has returned `hinted`.
    async fn read(
        &mut self,
        known: &[Option<Holder>],
        hinted: Option<&Key>,
    ) -> Result<Vec<Option<Holder>>, AcquireError> {
        let holders = self.request.holders(self.keys).await?;
        self.was_spurious = hinted.is_some() && same_grants(&holders, known);
        Ok(holders)
    }
}

fn same_grants(a: &[Option<Holder>], b: &[Option<Holder>]) -> bool {
    let token = |holder: &Option<Holder>| holder.as_ref().map(|holder| holder.token);
    a.iter().map(token).eq(b.iter().map(token))
}
