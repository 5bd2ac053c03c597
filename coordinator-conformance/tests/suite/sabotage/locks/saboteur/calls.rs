//! The saboteur's implementation of `LockBackend`.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use coordinator_core::{
    Acquisition, Claim, FencingToken, Holder, Key, LockBackend, LockCapabilities, LockError,
    MemberId, MemoryId, Release, Renewal, StoreId, async_trait,
};
use tokio::time::{Instant, sleep};

use super::{Flaw, LockLeak, Saboteur, ShutdownDetector};
use crate::sabotage::harness::{percent, whole_tenths};

#[async_trait]
impl LockBackend for Saboteur {
    async fn acquire(&self, claim: &Claim) -> Result<Acquisition, LockError> {
        let mut claim = self.distort(claim);
        match self.flaw {
            Flaw::Grant10Short => claim.ttl = percent(claim.ttl, 90),
            Flaw::Grant15Short => claim.ttl = percent(claim.ttl, 85),
            Flaw::GrantInTenths => claim.ttl = whole_tenths(claim.ttl),
            _ => {}
        }
        let claim = &claim;
        let note = self.note(&claim.key);
        if let Some((last, token)) = &note.grant
            && self.flaw == Flaw::RegrantsInGrace
            && last == claim
            && self.is_in_grace(&claim.key, *token)
        {
            return Ok(Acquisition::Granted(*token));
        }
        if let Some((next, since)) = note.kept {
            let refuses = match self.flaw {
                Flaw::KeptForEver => claim.owner != next,
                Flaw::SuccessorRefused => since.elapsed() < Duration::from_secs(1),
                _ => false,
            };
            if refuses {
                let holder = Holder::new(next, claim.instance, FencingToken::new(1));
                return Ok(Acquisition::HeldBy(holder));
            }
        }
        if self.shared.stuck.lock().unwrap().contains(&claim.key) {
            let holder = Holder::new("nobody".into(), claim.instance, FencingToken::new(1));
            return Ok(Acquisition::HeldBy(holder));
        }
        let turn = note.turn.filter(|(called, since)| {
            (called.instance, called.id) != (claim.instance, claim.id)
                && since.elapsed() < called.ttl
        });
        if let Some((called, _)) = turn.filter(|_| self.flaw == Flaw::TurnsLast) {
            let holder = Holder::new(called.owner, called.instance, FencingToken::new(1));
            return Ok(Acquisition::HeldBy(holder));
        }
        self.change(&claim.key, |note| note.turn = None);
        let ended = self.shared.ended.lock().unwrap().remove(&claim.key);
        if let Some((dead, token)) = ended {
            self.inner.release(&dead, token, None).await?;
        }
        let mut leak = LockLeak(self, None);
        if self.flaw == Flaw::StrandsDropped {
            leak.1 = Some(claim.key.clone());
        }
        let (response, raced) = self.shared.overlap.race(self.inner.acquire(claim)).await;
        leak.1 = None;
        match response {
            Ok(Acquisition::Granted(token)) => {
                if self.flaw == Flaw::EndsWithRuntime {
                    let (shared, claim) = (Arc::clone(&self.shared), claim.clone());
                    let ends = ShutdownDetector { shared, claim, token };
                    tokio::spawn(async move {
                        let _ends = ends;
                        std::future::pending::<()>().await;
                    });
                }
                Ok(Acquisition::Granted(self.distort_grant(claim, token).await))
            }
            Ok(Acquisition::HeldBy(holder)) => Ok(self.distort_refusal(claim, holder, raced).await),
            Err(LockError::Rejected { .. }) if self.flaw == Flaw::ReleasedComesBack => {
                self.inner.acquire(&Self::with_new_id(claim)).await
            }
            Err(LockError::Unavailable { operation, key, source })
                if self.flaw == Flaw::DoesTheUnavailable =>
            {
                let _done = self.aside.acquire(claim).await;
                Err(LockError::Unavailable { operation, key, source })
            }
            Err(LockError::Quarantined { .. }) if self.skips_quarantine(&claim.key) => {
                Ok(Acquisition::Granted(FencingToken::new(1)))
            }
            Err(error) => Err(error),
        }
    }

    async fn renew(&self, claim: &Claim, token: FencingToken) -> Result<Renewal, LockError> {
        Ok(self.renew_with_identity(claim, token).await?.0)
    }

    async fn renew_with_identity(
        &self,
        claim: &Claim,
        token: FencingToken,
    ) -> Result<(Renewal, Option<MemoryId>), LockError> {
        let mut claim = self.distort(claim);
        let token = self.real(&claim.key, token);
        let count = self.shared.renewals.fetch_add(1, Ordering::SeqCst) + 1;
        match self.flaw {
            Flaw::LosesOneLease if count == 2_000 => return Ok((Renewal::Lost, None)),
            Flaw::LosesLeases if count.is_multiple_of(2_000) => return Ok((Renewal::Lost, None)),
            Flaw::Renewal10Short => claim.ttl = percent(claim.ttl, 90),
            Flaw::Renewal15Short => claim.ttl = percent(claim.ttl, 85),
            Flaw::RenewalInTenths => claim.ttl = whole_tenths(claim.ttl),
            Flaw::RenewsForLess => claim.ttl = claim.ttl * 7 / 10,
            Flaw::EndsEarly => claim.ttl = claim.ttl * 10 / 7,
            Flaw::RenewsOneByOne => {
                let _renewing = self.shared.renewing.lock().await;
                sleep(Duration::from_millis(3)).await;
            }
            Flaw::RegistersUntrusted => claim.trusted = true,
            Flaw::NoRegistration if self.stores.losses(&self.namespace) > 0 => {
                return Ok((Renewal::Lost, None));
            }
            _ => {}
        }
        match self.inner.renew_with_identity(&claim, token).await? {
            (Renewal::Renewed, identity) => {
                self.shared.expiry.extend(claim.key.as_str().into(), claim.ttl);
                self.change(&claim.key, |note| note.identities.extend(identity.clone()));
                let identity = identity.filter(|_| self.flaw != Flaw::NoHandoffs);
                Ok((Renewal::Renewed, identity))
            }
            (Renewal::Lost, _) => Ok((self.distort_loss(&claim, token).await?, None)),
        }
    }

    async fn release(
        &self,
        claim: &Claim,
        token: FencingToken,
        next: Option<&MemberId>,
    ) -> Result<Release, LockError> {
        let mut claim = self.distort(claim);
        claim.renewed_under = self.distort_identity(&claim);
        let token = self.real(&claim.key, token);
        if self.flaw == Flaw::LostRelease {
            let held = self.inner.holder(&claim.key).await?;
            let holds = held.is_some_and(|holder| holder.token == token);
            return Ok(if holds { Release::Released } else { Release::NotHeld });
        }
        let released = self.inner.release(&claim, token, next).await?;
        match released {
            Release::Released => {
                self.change(&claim.key, |note| {
                    note.released = true;
                    note.handed_off = claim.renewed_under.is_some()
                        && claim.renewed_under.as_ref() == note.identities.last();
                    note.kept = next.map(|next| (next.clone(), Instant::now()));
                });
                let waiting = self.note(&claim.key).waiting;
                if let Some(waiting) = waiting.filter(|_| self.flaw == Flaw::WaitTakes) {
                    let _taken = self.inner.acquire(&Self::with_new_id(&waiting)).await;
                }
                Ok(Release::Released)
            }
            Release::NotHeld if self.flaw == Flaw::LateReleaseFails => {
                Err(LockError::rejected("release", claim.key, "the lease is gone"))
            }
            Release::NotHeld if self.flaw == Flaw::AnyReleaseFrees => {
                if let Some(holder) = self.inner.holder(&claim.key).await? {
                    let mut forged = claim.clone();
                    forged.instance = holder.instance;
                    self.inner.release(&forged, holder.token, None).await?;
                }
                Ok(Release::NotHeld)
            }
            Release::NotHeld
                if self.flaw == Flaw::ReleasesInGrace && self.is_in_grace(&claim.key, token) =>
            {
                Ok(Release::Released)
            }
            Release::NotHeld => Ok(Release::NotHeld),
        }
    }

    async fn holder(&self, key: &Key) -> Result<Option<Holder>, LockError> {
        let key = &self.distort_key(key);
        let holder = self.inner.holder(key).await?;
        self.shared.expiry.read();
        if self.flaw == Flaw::GuessesHolder && self.note(key).grant.is_none() {
            let instance = coordinator_core::Instance::from_random(7);
            return Ok(Some(Holder::new("nobody".into(), instance, FencingToken::new(1))));
        }
        Ok(holder.map(|holder| self.report_holder(key, holder)))
    }

    /// Only the control case and the flaws that affect batches support them.
    async fn holders_of(&self, keys: &[Key]) -> Result<Option<Vec<Option<Holder>>>, LockError> {
        let holders = self.inner.holders_of(keys);
        Ok(match self.flaw {
            Flaw::Nothing | Flaw::WatchesFirstKey => holders.await?,
            Flaw::ReversesBatches => holders.await?.map(|it| it.into_iter().rev().collect()),
            _ => None,
        })
    }

    async fn vacate(&self, keys: &[Key]) -> Result<Vec<bool>, LockError> {
        match self.flaw {
            Flaw::Nothing => self.inner.vacate(keys).await,
            flaw => Ok(vec![flaw == Flaw::VacatesNothing; keys.len()]),
        }
    }

    async fn any_changed(&self, keys: &[Key]) -> Result<usize, LockError> {
        match self.flaw {
            Flaw::WatchesFirstKey => self.inner.any_changed(&keys[..1]).await,
            _ => self.inner.any_changed(keys).await,
        }
    }

    async fn wait_turn(&self, claim: &Claim) -> Result<(), LockError> {
        let claim = self.distort(claim);
        match self.flaw {
            Flaw::NeverWakes => std::future::pending().await,
            Flaw::LatestFirst => {
                // Newer connections wake up sooner.
                let late = u32::try_from(self.number).unwrap_or(u32::MAX).min(20);
                sleep(Duration::from_millis(100) / (1 + late * late)).await;
                Ok(())
            }
            Flaw::WaitTakes => {
                self.change(&claim.key, |note| note.waiting = Some(claim.clone()));
                self.inner.wait_turn(&claim).await
            }
            Flaw::TurnsLast => {
                self.inner.wait_turn(&claim).await?;
                self.change(&claim.key, |note| {
                    note.turn.get_or_insert((claim.clone(), Instant::now()));
                });
                Ok(())
            }
            _ => self.inner.wait_turn(&claim).await,
        }
    }

    async fn changed(&self, key: &Key) -> Result<(), LockError> {
        self.inner.changed(&self.distort_key(key)).await
    }

    async fn alarm(&self, _: &Claim, _: FencingToken) -> Result<(), LockError> {
        std::future::pending().await
    }

    fn capabilities(&self) -> LockCapabilities {
        self.inner.capabilities()
    }

    fn store(&self) -> StoreId {
        match self.flaw {
            Flaw::StoresAreConnections => StoreId::new(format!("connection-{}", self.number)),
            _ => self.inner.store(),
        }
    }
}
