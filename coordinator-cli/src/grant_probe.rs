//! Checks whether a store grants leases, by acquiring and releasing one.

use std::hash::{BuildHasher as _, RandomState};
use std::time::Duration;

use coordinator_core::{Acquisition, Claim, ClaimId, Instance, Key, LockBackend, LockError};

const TTL: Duration = Duration::from_secs(5);

/// Returns how much longer the store may be quarantined, or zero if it grants leases.
pub(crate) async fn quarantine_left(locks: &dyn LockBackend) -> Result<Duration, LockError> {
    let key = Key::scoped(&"coordinator".into(), "probe", "grants");
    let instance = Instance::from_random(RandomState::new().hash_one(()).into());
    let ttl = TTL.min(locks.ttl_limit());
    let claim = Claim::new(key, "operator".into(), instance, ClaimId::new(1), ttl);
    match locks.acquire(&claim).await {
        Ok(Acquisition::Granted(token)) => {
            locks.release(&claim, token, None).await?;
            Ok(Duration::ZERO)
        }
        // This is how a store without a clock reports a quarantine that no process waited out (Y8).
        Ok(Acquisition::HeldBy(holder)) if holder.unconfirmed => Ok(holder.free_in.unwrap_or(ttl)),
        // A concurrent probe was granted the lease.
        Ok(Acquisition::HeldBy(_)) => Ok(Duration::ZERO),
        Err(LockError::Quarantined { ends_within, .. }) => Ok(ends_within),
        Err(error) => Err(error),
    }
}
