//! The leases of a namespace. Each operation is one script, and only the server's clock ends a
//! lease (D1, D2).

mod wait_queue;

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use coordinator_backend_kit::{LeaseRequests, NotificationWaiter, Refusal, StoreError};
use coordinator_core::{
    Acquisition, Claim, FencingToken, Holder, Key, LockCapabilities, MemberId, Release, Renewal,
};
use tokio::time::timeout;

use crate::connections::Connections;
use crate::names::Tag;
use crate::notifier::NotificationTopic;
use crate::reply::{Value, hex, microseconds, or_empty, part, quarantined, verdict};
use crate::requests::Requests;
use crate::scan::scan;
use crate::script::{Script, lua, script};
use wait_queue::WaiterGuard;

const EXPIRY: &str = concat!(lua!("clock_step"), lua!("lock_expiry"));
const COMMON: &str = lua!("lock_common");
const DELETE: &str = lua!("lock_delete");
static ACQUIRE: Script = script!(
    granting,
    [lua!("lock_acquire_fast"), EXPIRY, COMMON, DELETE],
    "lock_acquire"
);
static RELEASE: Script = script!(
    without_identity_check,
    [lua!("lock_release_fast"), EXPIRY, COMMON],
    "lock_release"
);
static HOLDER: Script = script!(without_identity_check, [EXPIRY, COMMON], "lock_holder");
static LIST: Script = script!(without_identity_check, [EXPIRY], "lock_list");
static WAIT: Script = script!(with_identity_check, [EXPIRY, COMMON], "lock_wait");
static LEAVE: Script = script!(without_identity_check, [EXPIRY, COMMON], "lock_leave");
static SWEEP: Script = script!(with_identity_check, [DELETE], "lock_sweep");
static RENEW: Script = script!(granting, [], "lock_renew");

/// How often to poll, because notifications are only hints.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// How many leases one script checks for deletion. It blocks the server for about a millisecond.
const SWEEP_BATCH: u64 = 100;

/// The keys of a lease, in the order in which the scripts name them.
#[derive(Clone)]
struct LeaseKeys {
    tag: Tag,
    keys: Vec<Bytes>,
}

impl LeaseKeys {
    fn of(connections: &Connections, key: &Key) -> Self {
        Self::in_tag(connections.names.tag(&group_of(key)), key)
    }

    fn in_tag(tag: Tag, key: &Key) -> Self {
        let keys = vec![
            lease_key(&tag, key),
            tag.key("line", key.as_str()),
            tag.key("waiters", key.as_str()),
            index_key(&tag),
        ];
        Self { tag, keys }
    }

    async fn run(
        &self,
        connections: &Connections,
        script: &'static Script,
        args: Vec<Bytes>,
    ) -> Result<Value, StoreError> {
        connections.run(script, &self.tag, &self.keys, args).await
    }
}

/// Key of the hash that holds a lease.
pub(crate) fn lease_key(tag: &Tag, key: &Key) -> Bytes {
    tag.key("lock", key.as_str())
}

/// Key of the sorted set of all leases of a tag.
pub(crate) fn index_key(tag: &Tag) -> Bytes {
    tag.key("leases", "")
}

/// Deletes the leases of a tag that are no longer in use (K3).
pub(crate) async fn sweep(connections: &Connections, tag: &Tag) -> Result<(), StoreError> {
    let no_lease = LeaseKeys::in_tag(tag.clone(), &"".into());
    loop {
        let args = vec![SWEEP_BATCH.to_string().into()];
        if no_lease.run(connections, &SWEEP, args).await?.number()? < SWEEP_BATCH {
            return Ok(());
        }
    }
}

/// The group whose hash tag a key gets: the part before the first `/`, as [`Key::scoped`] writes
/// it. All other keys share one tag.
pub(crate) fn group_of(key: &Key) -> String {
    let (group, _) = key.as_str().split_once('/').unwrap_or_default();
    group.replace("%2F", "/").replace("%25", "%")
}

impl Requests {
    /// Returns a waiter for the notifications about a key.
    async fn listen_to_lease(&self, key: &Key) -> Result<NotificationWaiter, StoreError> {
        let topic = NotificationTopic::lock(&self.connections.names.tag(&group_of(key)), key);
        self.connections.notifier.listen(topic).await
    }
}

impl LeaseRequests for Requests {
    async fn acquire(&self, claim: &Claim) -> Result<Acquisition, StoreError> {
        self.connections.check_may_grant()?;
        let lease_keys = LeaseKeys::of(&self.connections, &claim.key);
        self.connections.active_tags.touch(&lease_keys.tag);
        let mut args = grant_args(claim, &lease_keys.tag);
        args.push(or_empty(claim.floor).into());
        let answer = lease_keys.run(&self.connections, &ACQUIRE, args).await?;
        match verdict(&answer)? {
            ("granted", parts) => Ok(Acquisition::Granted(part(parts, 0)?.token()?)),
            ("held" | "kept", parts) => Ok(Acquisition::HeldBy(holder(parts)?)),
            ("was_released", _) => Err(StoreError::rejected(Refusal::ClaimReleased)),
            ("quarantined", parts) => Err(quarantined(parts)),
            ("numbers", _) => Err(StoreError::rejected(Refusal::NumbersExhausted)),
            (other, _) => Err(StoreError::unreadable(other)),
        }
    }

    async fn renew(&self, claim: &Claim, token: FencingToken) -> Result<Renewal, StoreError> {
        let tag = self.connections.names.tag(&group_of(&claim.key));
        let keys = [lease_key(&tag, &claim.key), index_key(&tag)];
        let mut args = grant_args(claim, &tag);
        args.push(token.to_string().into());
        if !claim.trusted {
            args.push("untrusted".into());
        }
        let answer = self.connections.run(&RENEW, &tag, &keys, args).await?;
        match verdict(&answer)? {
            ("renewed", _) => Ok(Renewal::Renewed),
            ("lost", _) => Ok(Renewal::Lost),
            ("quarantined", parts) => Err(quarantined(parts)),
            (other, _) => Err(StoreError::unreadable(other)),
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
        ];
        let answer = lease_keys.run(&self.connections, &RELEASE, args).await?;
        match verdict(&answer)? {
            ("released", _) => Ok(Release::Released),
            ("not_held", _) => Ok(Release::NotHeld),
            (other, _) => Err(StoreError::unreadable(other)),
        }
    }

    /// The holder of the lease. A waiter for whom a free lease is reserved is not its holder.
    async fn holder(&self, key: &Key) -> Result<Option<Holder>, StoreError> {
        let lease_keys = LeaseKeys::of(&self.connections, key);
        let answer = lease_keys.run(&self.connections, &HOLDER, vec![]).await?;
        match verdict(&answer)? {
            ("held", parts) => holder(parts).map(Some),
            ("kept" | "free", _) => Ok(None),
            (other, _) => Err(StoreError::unreadable(other)),
        }
    }

    async fn wait_turn(&self, claim: &Claim) -> Result<(), StoreError> {
        WaiterGuard::wait(&self.connections, claim).await
    }

    /// Subscribes to notifications first, so that no change falls between the read and the wait.
    async fn changed(&self, key: &Key) -> Result<(), StoreError> {
        let mut waiter = self.listen_to_lease(key).await?;
        let held = self.holder(key).await?;
        // A lease that expires causes no notification.
        let ends = held.and_then(|holder| holder.free_in);
        let ends = ends.unwrap_or(POLL_INTERVAL);
        drop(timeout(ends.min(POLL_INTERVAL), waiter.notified()).await);
        Ok(())
    }

    /// Returns when a notification names another grant, or when notifications may have been missed.
    async fn alarm(&self, claim: &Claim, token: FencingToken) -> Result<(), StoreError> {
        let mut waiter = self.listen_to_lease(&claim.key).await?;
        while waiter.notified().await == Some(token.get()) {}
        Ok(())
    }

    fn capabilities(&self) -> LockCapabilities {
        LockCapabilities::new().wakes().fair()
    }

    async fn holders(&self, prefix: &Key) -> Result<Option<BTreeMap<Key, Holder>>, StoreError> {
        let tag = self.connections.names.tag(&group_of(prefix));
        let args = [prefix.to_string().into(), lease_key(&tag, &"".into())];
        let mut holders = BTreeMap::new();
        for row in scan(&self.connections, &LIST, (&tag, index_key(&tag)), &args).await? {
            let (key, parts) = verdict(&row)?;
            holders.insert(key.into(), holder(parts)?);
        }
        Ok(Some(holders))
    }
}

/// The arguments that `acquire` and `renew` share.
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

fn holder(parts: &[Value]) -> Result<Holder, StoreError> {
    let token = part(parts, 0)?.token()?;
    let owner = MemberId::from(part(parts, 1)?.text()?);
    let instance = part(parts, 2)?.instance()?;
    Ok(Holder::new(owner, instance, token).free_in(part(parts, 3)?.span()?))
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
