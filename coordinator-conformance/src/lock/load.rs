//! Checks that one client can hold thousands of leases.

use std::sync::Arc;
use std::time::Duration;

use coordinator_core::{Acquisition, Claim, FencingToken, Key, LockBackend, Renewal};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::client::{Client, Locks};
use crate::lab::{Observation, is_retryable, observed_within};
use crate::report::{Stop, Verdict, violation};
use crate::skip::Skip;

/// Enough leases to expose a backend that renews them sequentially.
const LEASES: usize = 3_000;
/// The limit on concurrent acquires. This check is about renewals, and a store may reject a larger
/// burst.
const MAX_CONCURRENT_ACQUIRES: usize = 250;
/// The lease TTLs to try. The second TTL is a fallback for slow machines.
const TTLS: [Duration; 2] = [Duration::from_millis(1_200), Duration::from_secs(10)];
/// The delay before retrying a failed request.
const RETRY_AFTER: Duration = Duration::from_millis(10);

/// Why a lease was lost.
enum NotKept {
    /// The store returned an incorrect response that can't be attributed to latency.
    Wrong(String),
    /// The TTL expired before the store responded.
    Late(String),
}

pub(super) async fn thousands_of_leases_are_kept(lab: &Locks) -> Verdict {
    let ann = lab.client("ann").await?;
    let what = format!("one client to hold {LEASES} leases for three TTLs");
    let mut late = String::new();
    for (round, ttl) in TTLS.into_iter().enumerate() {
        match keep_all(&ann, round, ttl.min(lab.settings().max_ttl)).await {
            Ok(()) => return Ok(()),
            Err(NotKept::Wrong(seen)) => return Err(violation(what, seen)),
            Err(NotKept::Late(seen)) => late = seen,
        }
    }
    if lab.fixture.expected_skips.contains(&Skip::TooSlow) {
        return Err(Stop::Skip(Skip::TooSlow));
    }
    Err(violation(format!("{what} (or add `Skip::TooSlow` to the expected skips)"), late))
}

/// Acquires all leases and keeps renewing them. If there are both incorrect and late responses,
/// reports an incorrect one.
async fn keep_all(client: &Client<'_>, round: usize, ttl: Duration) -> Result<(), NotKept> {
    let mut leases = JoinSet::new();
    let burst = Arc::new(Semaphore::new(MAX_CONCURRENT_ACQUIRES));
    for number in 0..LEASES {
        let claim = client.claim(&Key::new(format!("{round}-{number}")), ttl);
        leases.spawn(keep(client.backend.clone(), claim, burst.clone()));
    }
    let mut outcome = Ok(());
    while let Some(lease) = leases.join_next().await {
        match lease.map_err(|panic| NotKept::Wrong(panic.to_string()))? {
            wrong @ Err(NotKept::Wrong(_)) => return wrong,
            lease @ (Ok(()) | Err(NotKept::Late(_))) => outcome = outcome.and(lease),
        }
    }
    outcome
}

/// Acquires a free lease and renews it three times per TTL, as a node would. Each request has a
/// timeout and is retried until the TTL expires.
async fn keep(
    backend: Arc<dyn LockBackend>,
    claim: Claim,
    burst: Arc<Semaphore>,
) -> Result<(), NotKept> {
    let permit = burst.acquire().await;
    let mut renewed_at = Instant::now();
    let token = acquire(&*backend, &claim).await?;
    drop(permit);
    let began = Instant::now();
    while began.elapsed() < claim.ttl * 3 {
        sleep_until(renewed_at + claim.ttl / 3).await;
        renewed_at = renew(&*backend, &claim, token, renewed_at).await?;
    }
    Ok(())
}

async fn acquire(backend: &dyn LockBackend, claim: &Claim) -> Result<FencingToken, NotKept> {
    let ttl = claim.ttl;
    let key = &claim.key;
    let began = Instant::now();
    loop {
        let response = timeout(ttl, backend.acquire(claim)).await;
        match &response {
            Ok(Ok(Acquisition::Granted(token))) => return Ok(*token),
            Ok(Err(error)) if is_retryable(error.kind()) => {}
            Ok(other) => {
                return Err(NotKept::Wrong(format!("{other:?} for {key}, which was free")));
            }
            Err(_) => {}
        }
        if began.elapsed() >= ttl {
            return Err(NotKept::Late(format!(
                "{key} was not granted within {ttl:?}: {response:?}"
            )));
        }
        sleep(RETRY_AFTER).await;
    }
}

/// Renews a lease whose last successful request was sent at `renewed_at`. Returns the new send time.
async fn renew(
    backend: &dyn LockBackend,
    claim: &Claim,
    token: FencingToken,
    renewed_at: Instant,
) -> Result<Instant, NotKept> {
    let ttl = claim.ttl;
    let key = &claim.key;
    loop {
        let sent_at = Instant::now();
        let response = timeout(ttl / 3, backend.renew(claim, token)).await;
        let is_late = observed_within(renewed_at, ttl) == Observation::TooLate;
        let seen = || {
            let after = renewed_at.elapsed();
            format!("{response:?} for {key} after {after:?}, with a TTL of {ttl:?}")
        };
        match &response {
            Ok(Ok(Renewal::Renewed)) => return Ok(sent_at),
            Ok(Err(error)) if !is_retryable(error.kind()) => return Err(NotKept::Wrong(seen())),
            Ok(Ok(Renewal::Lost) | Err(_)) | Err(_) if is_late => {
                return Err(NotKept::Late(seen()));
            }
            Ok(Ok(Renewal::Lost)) => return Err(NotKept::Wrong(seen())),
            Ok(Err(_)) | Err(_) => sleep(RETRY_AFTER).await,
        }
    }
}
