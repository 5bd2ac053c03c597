//! Lease operations. Each operation runs as a single script, and expiry is based only on the server
//! clock (D1, D2).

mod wait_queue;
mod watches;

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use coordinator_backend_kit::{LeaseRequests, Refusal, StoreError};
use coordinator_core::{
    Acquisition, Claim, FencingToken, Holder, Key, LockCapabilities, MemberId, MemoryId, Release,
    Renewal, StoreChange, StoreStatus,
};

use crate::batcher::Request;
use crate::connections::Connections;
use crate::names::{Tag, lease_channel};
use crate::notifier::NotificationTopic;
use crate::reply::{Value, hex, microseconds, or_empty, part, split_head};
use crate::requests::{RENEW, Requests};
use crate::scan::scan;
use crate::script::{Script, script};
use crate::store_status;
use crate::verdict::{Verdict, quarantined};
use wait_queue::WaiterGuard;

static ACQUIRE: Script = script!(Grants, "lease_acquire").takes_over();
static RELEASE: Script = script!(Unchecked, "lease_release");
static HOLDER: Script = script!(Unchecked, "lease_holder").reads();
static HOLDERS: Script = script!(Unchecked, "lease_holders").reads();
static VACATE: Script = script!(Grants, "lease_vacate").takes_over();
static LIST: Script = script!(Unchecked, "lease_list").reads();
static WAIT: Script = script!(ChecksIdentity, "lease_wait");
static CANCEL_WAIT: Script = script!(Unchecked, "lease_cancel_wait");
static SWEEP: Script = script!(ChecksIdentity, "lease_sweep");

/// Leases checked per sweep script. One batch blocks the server for about a millisecond.
const SWEEP_BATCH: u64 = 100;

/// A lease's Redis keys.
#[derive(Clone)]
struct LeaseKeys {
    tag: Tag,
    lease: Bytes,
    queue: Bytes,
    waiters: Bytes,
    index: Bytes,
}

impl LeaseKeys {
    fn of(connections: &Connections, key: &Key) -> Self {
        Self::in_tag(connections.names.tag(&group_of(key)), key)
    }

    fn in_tag(tag: Tag, key: &Key) -> Self {
        Self {
            lease: lease_key(&tag, key),
            queue: tag.key("line", key.as_str()),
            waiters: tag.key("waiters", key.as_str()),
            index: index_key(&tag),
            tag,
        }
    }

    /// Returns all the keys, in the order the scripts expect.
    fn all(&self) -> [Bytes; 4] {
        [self.lease.clone(), self.queue.clone(), self.waiters.clone(), self.index.clone()]
    }

    fn without_index(&self) -> Vec<Bytes> {
        vec![self.lease.clone(), self.queue.clone(), self.waiters.clone()]
    }

    async fn run(
        &self,
        connections: &Connections,
        script: &'static Script,
        args: Vec<Bytes>,
    ) -> Result<Value, StoreError> {
        connections.run(script, &self.tag, &self.all(), args).await
    }
}

/// Returns the key of the hash that stores a lease.
pub(crate) fn lease_key(tag: &Tag, key: &Key) -> Bytes {
    tag.key("lock", key.as_str())
}

/// Returns the key of the sorted set that indexes a tag's leases.
pub(crate) fn index_key(tag: &Tag) -> Bytes {
    tag.key("leases", "")
}

/// Deletes a tag's unused leases (K3).
pub(crate) async fn sweep(connections: &Connections, tag: &Tag) -> Result<(), StoreError> {
    // The keys that don't exist make a cluster reject the script during a slot migration.
    let no_lease = LeaseKeys::in_tag(tag.clone(), &"".into());
    loop {
        let args = vec![SWEEP_BATCH.to_string().into()];
        let checked_count = no_lease.run(connections, &SWEEP, args).await?.number()?;
        if checked_count < SWEEP_BATCH {
            return Ok(());
        }
    }
}

/// Returns the group that determines a key's hash tag. This is the part before the first `/` (see
/// [`Key::scoped`]). Unscoped keys all share one tag.
pub(crate) fn group_of(key: &Key) -> String {
    scope_of(key).replace("%2F", "/").replace("%25", "%")
}

/// Returns a key's group, still escaped.
fn scope_of(key: &Key) -> &str {
    let (scope, _) = key.as_str().split_once('/').unwrap_or_default();
    scope
}

impl Requests {
    fn lease_topic(&self, key: &Key) -> NotificationTopic {
        NotificationTopic::lock(&self.connections.names.tag(&group_of(key)), key)
    }

    /// Returns the argument for `lease_changes.lua`. A cluster's node can't count the subscribers on
    /// other nodes, so it always tells the whole group.
    fn channel_argument(&self, tag: &Tag, key: &Key) -> Bytes {
        if self.connections.settings().is_cluster() {
            return Bytes::new();
        }
        lease_channel(&tag.channel(), key.as_str().as_bytes())
    }

    /// Returns the leases' hash tag and Redis keys, or `None` unless they all have the same tag.
    fn keys_of(&self, keys: &[Key]) -> Option<(Tag, Vec<Bytes>)> {
        let first = keys.first()?;
        let tag = self.connections.names.tag(&group_of(first));
        let key_of = |key| (scope_of(key) == scope_of(first)).then(|| lease_key(&tag, key));
        let keys = keys.iter().map(key_of).collect::<Option<_>>()?;
        Some((tag, keys))
    }

    /// Looks up the holder in a batch, if `claim` is waiting in the lease's queue (D5). Returns
    /// `None` if the claim needs a full acquire request, and does so as soon as its wait ends.
    async fn holder_ahead_of(&self, claim: &Claim) -> Result<Option<Holder>, StoreError> {
        let Some(mut queued) = self.queued_claims.get(claim) else {
            return Ok(None);
        };
        let refresh = queued.borrow().clone();
        let deadline = self.refreshes.deadline(claim.ttl);
        tokio::select! {
            biased;
            _ = queued.changed() => Ok(None),
            reply = self.refreshes.run(refresh, deadline) => match reply {
                Some(Ok(reply)) => parse_refresh(&reply).map(Some),
                Some(Err(_)) | None => Ok(None),
            },
        }
    }

    /// Sends a renewal, in a batch if other renewals are due (D4).
    async fn send_renewal(&self, claim: &Claim, request: Request) -> Result<Value, StoreError> {
        // The work can't start or resume until an untrusted grant is confirmed, so don't delay it.
        if claim.trusted {
            let deadline = self.renewals.deadline(claim.ttl);
            if let Some(reply) = self.renewals.run(request.clone(), deadline).await {
                return reply;
            }
        }
        let Request { tag, keys, args } = request;
        let replies = self.connections.run(&RENEW, &tag, &keys, args).await?;
        part(replies.list()?, 0).cloned()
    }
}

impl LeaseRequests for Requests {
    async fn acquire(&self, claim: &Claim) -> Result<Acquisition, StoreError> {
        self.connections.check_may_grant()?;
        self.connections.note_ttl(claim.ttl);
        if let Some(holder) = self.holder_ahead_of(claim).await? {
            return Ok(Acquisition::HeldBy(holder));
        }

        let lease_keys = LeaseKeys::of(&self.connections, &claim.key);
        self.connections.active_tags.touch(&lease_keys.tag);
        let mut args = grant_args(claim, &lease_keys.tag);
        args.push(or_empty(claim.floor).into());
        args.push(self.channel_argument(&lease_keys.tag, &claim.key));
        let reply = lease_keys.run(&self.connections, &ACQUIRE, args).await?;
        match Verdict::parse(&reply)? {
            (Verdict::Granted, parts) => Ok(Acquisition::Granted(part(parts, 0)?.token()?)),
            (Verdict::Held | Verdict::Kept, parts) => Ok(Acquisition::HeldBy(parse_holder(parts)?)),
            (Verdict::AlreadyReleased, _) => Err(StoreError::rejected(Refusal::ClaimReleased)),
            (Verdict::Quarantined, parts) => Err(quarantined(parts)),
            (Verdict::NumbersExhausted, _) => Err(StoreError::rejected(Refusal::NumbersExhausted)),
            (other, _) => Err(other.unexpected()),
        }
    }

    async fn renew(&self, claim: &Claim, token: FencingToken) -> Result<Renewal, StoreError> {
        let (renewal, _) = self.renew_with_identity(claim, token).await?;
        Ok(renewal)
    }

    async fn renew_with_identity(
        &self,
        claim: &Claim,
        token: FencingToken,
    ) -> Result<(Renewal, Option<MemoryId>), StoreError> {
        let tag = self.connections.names.tag(&group_of(&claim.key));
        let keys = vec![lease_key(&tag, &claim.key), index_key(&tag)];
        let mut args = grant_args(claim, &tag);
        args.push(token.to_string().into());
        args.push(if claim.trusted { "trusted" } else { "untrusted" }.into());
        let reply = self.send_renewal(claim, Request { tag, keys, args }).await?;
        match Verdict::parse(&reply)? {
            (Verdict::Renewed, parts) => {
                let identity = parts.first().map(Value::text).transpose()?;
                Ok((Renewal::Renewed, identity.map(MemoryId::from)))
            }
            (Verdict::Lost, _) => Ok((Renewal::Lost, None)),
            (Verdict::Quarantined, parts) => Err(quarantined(parts)),
            (other, _) => Err(other.unexpected()),
        }
    }

    async fn release(
        &self,
        claim: &Claim,
        token: FencingToken,
        next: Option<&MemberId>,
    ) -> Result<Release, StoreError> {
        let lease_keys = LeaseKeys::of(&self.connections, &claim.key);
        let args = vec![
            lease_keys.tag.channel(),
            claim.key.as_str().to_owned().into(),
            hex(claim.instance).into(),
            token.to_string().into(),
            next.map_or("", MemberId::as_str).to_owned().into(),
            or_empty(claim.renewed_under.as_ref().map(MemoryId::as_str)).into(),
            self.channel_argument(&lease_keys.tag, &claim.key),
        ];
        let reply = lease_keys.run(&self.connections, &RELEASE, args).await?;
        match Verdict::parse(&reply)? {
            (Verdict::Released, _) => Ok(Release::Released),
            (Verdict::NotHeld, _) => Ok(Release::NotHeld),
            (other, _) => Err(other.unexpected()),
        }
    }

    /// Returns the current holder. A reservation doesn't count as holding the lease.
    async fn holder(&self, key: &Key) -> Result<Option<Holder>, StoreError> {
        let lease_keys = LeaseKeys::of(&self.connections, key);
        let reply = lease_keys.run(&self.connections, &HOLDER, vec![]).await?;
        match Verdict::parse(&reply)? {
            (Verdict::Held, parts) => parse_holder(parts).map(Some),
            (Verdict::Kept | Verdict::Free, _) => Ok(None),
            (other, _) => Err(other.unexpected()),
        }
    }

    async fn holders_of(&self, keys: &[Key]) -> Result<Option<Vec<Option<Holder>>>, StoreError> {
        let Some((tag, leases)) = self.keys_of(keys) else {
            return Ok(None);
        };
        let reply = self.connections.run(&HOLDERS, &tag, &leases, vec![]).await?;
        let mut holders = vec![None; keys.len()];
        for held in reply.list()? {
            let text = held.text()?;
            let (index, holder) =
                parse_packed_holder(text).ok_or_else(|| StoreError::unreadable(text))?;
            if let Some(slot) = holders.get_mut(index) {
                *slot = Some(holder);
            }
        }
        Ok(Some(holders))
    }

    async fn vacate(&self, keys: &[Key]) -> Result<Vec<bool>, StoreError> {
        self.connections.check_may_grant()?;
        let mut vacated = vec![false; keys.len()];
        let Some((tag, mut leases)) = self.keys_of(keys) else {
            return Ok(vacated);
        };
        self.connections.active_tags.touch(&tag);
        leases.insert(0, index_key(&tag));
        let names = keys.iter().map(|key| key.to_string().into()).collect();
        let reply = self.connections.run(&VACATE, &tag, &leases, names).await?;
        for index in reply.list()? {
            let index = usize::try_from(index.number()?).ok();
            if let Some(slot) = index.and_then(|index| vacated.get_mut(index)) {
                *slot = true;
            }
        }
        Ok(vacated)
    }

    async fn any_changed(&self, keys: &[Key]) -> Result<usize, StoreError> {
        watches::any_changed(self, keys).await
    }

    async fn wait_turn(&self, claim: &Claim) -> Result<(), StoreError> {
        WaiterGuard::wait(self, claim).await
    }

    async fn changed(&self, key: &Key) -> Result<(), StoreError> {
        self.any_changed(std::slice::from_ref(key)).await.map(drop)
    }

    /// Waits until a different token is announced, or notifications may have been missed. A grant
    /// that can supersede ours is announced to the whole group (D6).
    async fn alarm(&self, claim: &Claim, token: FencingToken) -> Result<(), StoreError> {
        let mut waiter = self.connections.notifier.listen(self.lease_topic(&claim.key)).await?;
        while waiter.notified().await == Some(token.get()) {}
        Ok(())
    }

    async fn store_status(&self) -> Result<Option<StoreStatus>, StoreError> {
        store_status::read(&self.connections).await.map(Some)
    }

    async fn change_store(&self, change: StoreChange) -> Result<Option<()>, StoreError> {
        store_status::change(&self.connections, change).await.map(Some)
    }

    fn capabilities(&self) -> LockCapabilities {
        LockCapabilities::new().wakes().fair()
    }

    async fn holders(&self, prefix: &Key) -> Result<Option<BTreeMap<Key, Holder>>, StoreError> {
        let tag = self.connections.names.tag(&group_of(prefix));
        let args = [prefix.to_string().into(), lease_key(&tag, &"".into())];
        let mut holders = BTreeMap::new();
        for row in scan(&self.connections, &LIST, &tag, index_key(&tag), &args).await? {
            let (key, parts) = split_head(&row)?;
            holders.insert(key.into(), parse_holder(parts)?);
        }
        Ok(Some(holders))
    }
}

/// Builds the arguments common to `acquire` and `renew`.
fn grant_args(claim: &Claim, tag: &Tag) -> Vec<Bytes> {
    vec![
        tag.channel(),
        claim.key.as_str().to_owned().into(),
        claim.owner.as_str().to_owned().into(),
        hex(claim.instance).into(),
        claim.id.to_string().into(),
        microseconds(claim.ttl).into(),
    ]
}

/// Parses one waiter's reply from `lease_refresh.lua`.
fn parse_refresh(reply: &Value) -> Result<Holder, StoreError> {
    match Verdict::parse(reply)? {
        (Verdict::Held, parts) => parse_holder(parts),
        (other, _) => Err(other.unexpected()),
    }
}

fn parse_holder(parts: &[Value]) -> Result<Holder, StoreError> {
    let token = part(parts, 0)?.token()?;
    let owner = MemberId::from(part(parts, 1)?.text()?);
    let instance = part(parts, 2)?.instance()?;
    Ok(Holder::new(owner, instance, token).free_in(part(parts, 3)?.duration()?))
}

/// Parses one entry of the reply from `lease_holders.lua`.
fn parse_packed_holder(text: &str) -> Option<(usize, Holder)> {
    let mut fields = text.splitn(5, ' ');
    let index = fields.next()?.parse().ok()?;
    let token = FencingToken::new(fields.next()?.parse().ok()?);
    let instance = fields.next()?.parse().ok()?;
    let free_in = Duration::from_micros(fields.next()?.parse().ok()?);
    let holder = Holder::new(fields.next()?.into(), instance, token);
    Some((index, holder.free_in(free_in)))
}

#[cfg(test)]
mod tests {
    use coordinator_core::Group;

    use super::*;

    #[test]
    fn a_key_has_the_hash_tag_of_its_group() {
        for group in ["g", "a/b", "50%", "%2F"] {
            let key = Key::scoped(&Group::from(group), "lock", "x/y");
            assert_eq!(group_of(&key), group);
        }
        assert_eq!(group_of(&Key::from("bare")), "");
    }
}
