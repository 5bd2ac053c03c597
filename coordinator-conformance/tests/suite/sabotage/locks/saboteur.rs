//! A lock backend wrapper that tampers with requests and responses.

mod calls;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use coordinator_conformance::{Fixture, Skip};
use coordinator_core::{
    Acquisition, Claim, ClaimId, FencingToken, Holder, Key, LockBackend, LockError, MAX_TTL,
    MIN_TTL, MemberId, MemoryId, Renewal,
};
use tokio::time::{Instant, sleep};

use super::Flaw;
use crate::sabotage::harness::{LazyExpiry, Overlap};
use crate::support::{Defects, Stores};

pub(super) fn sabotaged(flaw: Flaw) -> (Fixture<dyn LockBackend>, Stores) {
    let stores = Stores::defective(Defects {
        trusts_empty: flaw == Flaw::NoQuarantine,
        forgets_in_restarts: flaw == Flaw::RestartForgets,
        one_namespace: flaw == Flaw::OneNamespace,
    });
    let (connections, shared) = (stores.clone(), Mutex::new(BTreeMap::new()));
    let fixture: Fixture<dyn LockBackend> = Fixture::shared(async move |namespace: &str| {
        let mut shared = shared.lock().unwrap();
        let shared: &Arc<SharedState> = shared.entry(namespace.to_owned()).or_default();
        let locks: Arc<dyn LockBackend> = Arc::new(Saboteur {
            flaw,
            inner: connections.connect(namespace).locks?,
            aside: connections.connect_aside(namespace).locks?,
            stores: connections.clone(),
            namespace: namespace.to_owned(),
            number: shared.connections.fetch_add(1, Ordering::SeqCst),
            shared: Arc::clone(shared),
        });
        Some(locks)
    });
    // Allow this skip, to verify that it doesn't hide any flaw other than slowness.
    let too_slow = (flaw != Flaw::RenewsOneByOne).then_some(Skip::TooSlow);
    (fixture.expect_skips(too_slow), stores)
}

/// State shared by all saboteurs in a namespace.
#[derive(Debug, Default)]
struct SharedState {
    connections: AtomicU64,
    overlap: Overlap,
    keys: Mutex<BTreeMap<Key, Note>>,
    stuck: Mutex<BTreeSet<Key>>,
    /// Grants held by a client whose runtime has shut down.
    ended: Mutex<BTreeMap<Key, (Claim, FencingToken)>>,
    renewing: tokio::sync::Mutex<()>,
    renewals: AtomicU64,
    expiry: LazyExpiry,
}

/// Saboteur state for one key.
#[derive(Debug, Default, Clone)]
struct Note {
    /// The last grant's claim and real token.
    grant: Option<(Claim, FencingToken)>,
    /// The token that was reported to the client for the last grant.
    reported: Option<FencingToken>,
    released: bool,
    losses: usize,
    kept: Option<(MemberId, Instant)>,
    waiting: Option<Claim>,
    /// The most recently woken claim and the time of its wakeup.
    turn: Option<(Claim, Instant)>,
    /// The store identities that renewals have returned, oldest first.
    identities: Vec<MemoryId>,
    handed_off: bool,
}

struct Saboteur {
    flaw: Flaw,
    inner: Arc<dyn LockBackend>,
    aside: Arc<dyn LockBackend>,
    stores: Stores,
    namespace: String,
    number: u64,
    shared: Arc<SharedState>,
}

/// Detects when a holder's runtime shuts down.
struct ShutdownDetector {
    shared: Arc<SharedState>,
    claim: Claim,
    token: FencingToken,
}

impl Drop for ShutdownDetector {
    fn drop(&mut self) {
        let grant = (self.claim.clone(), self.token);
        let mut ended = self.shared.ended.lock().unwrap();
        ended.insert(self.claim.key.clone(), grant);
    }
}

/// Leaves the key locked if the call is dropped.
struct LockLeak<'a>(&'a Saboteur, Option<Key>);

impl Drop for LockLeak<'_> {
    fn drop(&mut self) {
        if let Some(key) = self.1.take() {
            self.0.shared.stuck.lock().unwrap().insert(key);
        }
    }
}

impl Saboteur {
    fn keys(&self) -> MutexGuard<'_, BTreeMap<Key, Note>> {
        self.shared.keys.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn note(&self, key: &Key) -> Note {
        self.keys().get(key).cloned().unwrap_or_default()
    }

    fn change(&self, key: &Key, change: impl FnOnce(&mut Note)) {
        change(self.keys().entry(key.clone()).or_default());
    }

    /// Alters the request before it is forwarded.
    fn distort(&self, claim: &Claim) -> Claim {
        let mut claim = claim.clone();
        let allowed = (MIN_TTL..=MAX_TTL).contains(&claim.ttl);
        match self.flaw {
            Flaw::EndsEarly => claim.ttl = claim.ttl * 7 / 10,
            Flaw::TtlIgnored if allowed => claim.ttl = MAX_TTL,
            Flaw::TakesAnyTtl => claim.ttl = claim.ttl.clamp(MIN_TTL, MAX_TTL),
            Flaw::FloorIgnored => claim.floor = None,
            _ => {}
        }
        claim.key = self.distort_key(&claim.key);
        claim
    }

    fn distort_key(&self, key: &Key) -> Key {
        match self.flaw {
            Flaw::KeysFold => Key::new(key.as_str().to_lowercase()),
            Flaw::TakesAnyKey => {
                let start: String = key.as_str().chars().take(3_000).collect();
                Key::new(if start.is_empty() { "none".into() } else { start })
            }
            _ => key.clone(),
        }
    }

    /// Converts a real token to the reported one.
    fn report(&self, claim: &Claim, token: FencingToken) -> FencingToken {
        let losses = self.stores.losses(&self.namespace);
        let before = self.note(&claim.key);
        let same = before.grant.as_ref().is_some_and(|(_, known)| *known == token);
        let repeats = match self.flaw {
            Flaw::RepeatsAfterRelease => before.released,
            Flaw::RepeatsAfterExpiry => !before.released && losses == before.losses,
            Flaw::RepeatsAfterLoss => losses > before.losses,
            _ => false,
        };
        let floor = claim.floor.filter(|_| self.flaw == Flaw::FloorBelieved);
        let reported = match before.reported {
            Some(reported) if same || repeats => reported,
            last if self.flaw == Flaw::TokensCount => {
                let floor = claim.floor.filter(|floor| *floor < token);
                FencingToken::new(last.max(floor).map_or(0, FencingToken::get) + 1)
            }
            _ => floor.map_or(token, |floor| token.max(FencingToken::new(floor.get() | 1))),
        };
        self.change(&claim.key, |note| {
            note.grant = Some((claim.clone(), token));
            note.reported = Some(reported);
            note.released = false;
            note.losses = losses;
        });
        reported
    }

    /// Converts a reported token to the real one.
    fn real(&self, key: &Key, reported: FencingToken) -> FencingToken {
        let note = self.note(key);
        match note.grant {
            Some((_, token)) if note.reported == Some(reported) => token,
            _ => reported,
        }
    }

    fn report_holder(&self, key: &Key, mut holder: Holder) -> Holder {
        let note = self.note(key);
        if let (Some((_, token)), Some(reported)) = (note.grant, note.reported)
            && token == holder.token
        {
            holder.token = reported;
        }
        if self.flaw == Flaw::FreeInTooLong {
            holder.free_in = holder.free_in.map(|duration| duration * 2);
        }
        holder
    }

    /// Returns whether this is the key's latest grant and is within the lazy expiry grace period.
    fn is_in_grace(&self, key: &Key, token: FencingToken) -> bool {
        let note = self.note(key);
        note.reported == Some(token)
            && !note.released
            && self.shared.expiry.is_in_grace(key.as_str())
    }

    /// Returns a copy of the claim with a different ID.
    fn with_new_id(claim: &Claim) -> Claim {
        let mut claim = claim.clone();
        claim.id = ClaimId::new(claim.id.get() + 1_000_000 + u64::from(claim.ttl.subsec_nanos()));
        claim
    }

    /// Alters the store identity that a release names.
    fn distort_identity(&self, claim: &Claim) -> Option<MemoryId> {
        let (named, known) = (&claim.renewed_under, self.note(&claim.key).identities);
        let was_current = named.as_ref().is_some_and(|it| known.contains(it));
        match self.flaw {
            Flaw::AnyReleaseHandsOff => known.last().cloned(),
            Flaw::EarlierIdentityHandsOff if was_current => known.last().cloned(),
            Flaw::IdentityIgnored => None,
            _ => named.clone(),
        }
    }

    /// Returns whether to grant a key that is quarantined.
    fn skips_quarantine(&self, key: &Key) -> bool {
        let is_another = |(other, note): (&Key, &Note)| other != key && note.handed_off;
        match self.flaw {
            Flaw::HandoffLasts => self.note(key).handed_off,
            Flaw::HandoffFreesOthers => self.keys().iter().any(is_another),
            _ => false,
        }
    }

    /// Alters a `HeldBy` response.
    async fn distort_refusal(&self, claim: &Claim, holder: Holder, raced: bool) -> Acquisition {
        let own = holder.instance == claim.instance;
        let note = self.note(&claim.key);
        let first = note.grant.map(|(first, _)| (first.owner, first.id));
        let next = FencingToken::new(holder.token.get() + 1);
        match self.flaw {
            Flaw::GrantsInARace if raced => Acquisition::Granted(next),
            Flaw::OwnClaimsAreOne if own => Acquisition::Granted(holder.token),
            Flaw::TwoHolders if !own => Acquisition::Granted(next),
            Flaw::ForgetsInstance if first == Some((claim.owner.clone(), claim.id)) => {
                Acquisition::Granted(holder.token)
            }
            Flaw::AcquireWaits => {
                sleep(holder.free_in.unwrap_or_default() * 9 / 10).await;
                Acquisition::HeldBy(holder)
            }
            _ => Acquisition::HeldBy(self.report_holder(&claim.key, holder)),
        }
    }

    async fn distort_grant(&self, claim: &Claim, token: FencingToken) -> FencingToken {
        let known = self.note(&claim.key).grant.is_some_and(|(_, known)| known == token);
        if !known {
            self.shared.expiry.extend(claim.key.as_str().into(), claim.ttl);
        }
        match self.flaw {
            Flaw::RetryProlongs if known => {
                let _renewed = self.inner.renew(claim, token).await;
            }
            Flaw::RetryIsNew if known => {
                let _released = self.inner.release(claim, token, None).await;
                let again = self.inner.acquire(&Self::with_new_id(claim)).await;
                if let Ok(Acquisition::Granted(token)) = again {
                    return self.report(claim, token);
                }
            }
            _ => {}
        }
        self.report(claim, token)
    }

    async fn distort_loss(&self, claim: &Claim, token: FencingToken) -> Result<Renewal, LockError> {
        let holder = self.inner.holder(&claim.key).await?;
        let note = self.note(&claim.key);
        let forgot = self.stores.losses(&self.namespace) > 0;
        let yes = match (self.flaw, &holder) {
            (Flaw::RenewsAnyToken, Some(holder)) => holder.instance == claim.instance,
            (Flaw::RenewRevives, None) => {
                !note.released && note.grant.is_some_and(|(_, last)| last == token)
            }
            (Flaw::RenewsInGrace, None) => self.is_in_grace(&claim.key, token),
            (Flaw::RenewsSuperseded, Some(holder)) => holder.instance != claim.instance,
            (Flaw::RegistersAnyone, _) => forgot,
            _ => false,
        };
        Ok(if yes { Renewal::Renewed } else { Renewal::Lost })
    }
}
