//! A lock backend client that turns every error into a check failure.

use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

use coordinator_core::{
    Acquisition, Claim, ClaimId, FencingToken, Holder, Instance, Key, LockBackend, LockError,
    MemberId, Release, Renewal,
};

use crate::lab::{Lab, SHORT};
use crate::report::{Stop, Verdict, require_eq, violation};

pub(crate) type Locks = Lab<dyn LockBackend>;

/// A process that claims leases.
pub(crate) struct Client<'a> {
    pub(crate) lab: &'a Locks,
    pub(crate) backend: Arc<dyn LockBackend>,
    pub(crate) owner: MemberId,
    pub(crate) instance: Instance,
    claims: Cell<u64>,
}

impl Locks {
    /// Creates a client on a new connection.
    pub(crate) async fn client(&self, owner: &str) -> Result<Client<'_>, Stop> {
        let backend = self.connect().await?;
        Ok(self.client_on(backend, owner))
    }

    /// Creates a client on an existing connection.
    pub(crate) fn client_on(&self, backend: Arc<dyn LockBackend>, owner: &str) -> Client<'_> {
        Client {
            lab: self,
            backend,
            owner: owner.into(),
            instance: self.instance(),
            claims: Cell::new(0),
        }
    }
}

/// Returns a copy of the claim with a short TTL, for use in a lease's final renewal. This keeps
/// checks fast because a backend may delay renewals by a fraction of their TTL to batch them.
pub(super) fn with_short_ttl(claim: &Claim) -> Claim {
    let mut claim = claim.clone();
    claim.ttl = SHORT;
    claim
}

impl Client<'_> {
    /// Returns a claim with a new ID.
    pub(crate) fn claim(&self, key: &Key, ttl: Duration) -> Claim {
        self.claims.set(self.claims.get() + 1);
        let id = ClaimId::new(self.claims.get());
        Claim::new(key.clone(), self.owner.clone(), self.instance, id, ttl)
    }

    pub(crate) async fn acquire(&self, claim: &Claim) -> Result<Acquisition, Stop> {
        let call = self.backend.acquire(claim);
        self.lab.succeeds(&format!("`acquire` of {}", claim.key), call).await
    }

    /// Acquires a key, failing the check if it is already held.
    pub(crate) async fn granted(&self, claim: &Claim) -> Result<FencingToken, Stop> {
        match self.acquire(claim).await? {
            Acquisition::Granted(token) => Ok(token),
            held @ Acquisition::HeldBy(_) => {
                Err(violation(format!("free key {} to be granted", claim.key), held))
            }
        }
    }

    /// Acquires a key with a new claim, failing the check if the key is already held.
    pub(crate) async fn take(
        &self,
        key: &Key,
        ttl: Duration,
    ) -> Result<(Claim, FencingToken), Stop> {
        let claim = self.claim(key, ttl);
        let token = self.granted(&claim).await?;
        Ok((claim, token))
    }

    /// Tries to acquire a held key and returns the holder. Fails the check if the key is granted.
    pub(crate) async fn refused(&self, key: &Key, why: &str) -> Result<Holder, Stop> {
        let claim = self.claim(key, self.lab.long());
        match self.acquire(&claim).await? {
            Acquisition::HeldBy(holder) => Ok(holder),
            granted @ Acquisition::Granted(_) => {
                Err(violation(format!("`acquire` of {key} ({why}) to be `HeldBy`"), granted))
            }
        }
    }

    /// Retries until the key is granted. Gives up shortly after `limit` has elapsed.
    pub(crate) async fn eventually_granted(
        &self,
        key: &Key,
        ttl: Duration,
        limit: Duration,
        why: &str,
    ) -> Result<(Claim, FencingToken), Stop> {
        let claim = self.claim(key, ttl);
        let mut grant = None;
        let what = format!("{key} to be granted ({why})");
        self.lab
            .eventually(&what, limit, async || {
                if let Acquisition::Granted(token) = self.acquire(&claim).await? {
                    grant = Some(token);
                }
                Ok(grant.is_some())
            })
            .await?;
        grant.map(|token| (claim, token)).ok_or_else(|| violation(what, "no grant"))
    }

    pub(crate) async fn renew(&self, claim: &Claim, token: FencingToken) -> Result<Renewal, Stop> {
        let call = self.backend.renew(claim, token);
        self.lab.succeeds(&format!("`renew` of {}", claim.key), call).await
    }

    /// Requires that `renew` returns `wanted`.
    pub(crate) async fn renew_is(
        &self,
        claim: &Claim,
        token: FencingToken,
        wanted: Renewal,
        why: &str,
    ) -> Verdict {
        let renewed = match wanted {
            Renewal::Renewed => self.renew(claim, token).await?,
            Renewal::Lost => self.renew(&with_short_ttl(claim), token).await?,
        };
        require_eq(&format!("`renew` of {} ({why})", claim.key), &renewed, &wanted)
    }

    pub(crate) async fn release(
        &self,
        claim: &Claim,
        token: FencingToken,
    ) -> Result<Release, Stop> {
        let call = self.backend.release(claim, token, None);
        self.lab.succeeds(&format!("`release` of {}", claim.key), call).await
    }

    /// Requires that `release` returns `wanted`.
    pub(crate) async fn release_is(
        &self,
        claim: &Claim,
        token: FencingToken,
        wanted: Release,
        why: &str,
    ) -> Verdict {
        let released = self.release(claim, token).await?;
        let what = format!("`release` of {} ({why})", claim.key);
        require_eq(&what, &released, &wanted)
    }

    /// Releases a lease, failing the check if the lease is no longer held.
    pub(crate) async fn release_held(&self, claim: &Claim, token: FencingToken) -> Verdict {
        self.release_is(claim, token, Release::Released, "the lease is still held").await
    }

    /// Releases a lease and specifies `next` as the successor.
    pub(crate) async fn hand_over(
        &self,
        claim: &Claim,
        token: FencingToken,
        next: &MemberId,
    ) -> Verdict {
        let call = self.backend.release(claim, token, Some(next));
        let what = format!("`release` of {}", claim.key);
        let released = self.lab.succeeds(&what, call).await?;
        require_eq(&format!("{what} for {next}"), &released, &Release::Released)
    }

    pub(crate) async fn holder(&self, key: &Key) -> Result<Option<Holder>, Stop> {
        self.lab.succeeds(&format!("`holder` of {key}"), self.backend.holder(key)).await
    }

    /// Requires that `owner` holds the key with `token`.
    pub(crate) async fn require_holder(
        &self,
        key: &Key,
        owner: &Client<'_>,
        token: FencingToken,
    ) -> Verdict {
        let seen = self.holder(key).await?;
        let facts = seen.as_ref().map(|holder| (&holder.owner, holder.instance, holder.token));
        let wanted = Some((&owner.owner, owner.instance, token));
        require_eq(&format!("the holder of {key}"), &facts, &wanted)
    }

    /// Requires that the key is free.
    pub(crate) async fn require_free(&self, key: &Key, why: &str) -> Verdict {
        let seen = self.holder(key).await?;
        require_eq(&format!("the holder of {key} ({why})"), &seen, &None)
    }

    pub(crate) async fn require_rejected(&self, claim: &Claim, why: &str) -> Verdict {
        let what = format!("`acquire` ({why})");
        let call = self.backend.acquire(claim);
        self.lab.rejected(&what, call, LockError::kind).await
    }
}
