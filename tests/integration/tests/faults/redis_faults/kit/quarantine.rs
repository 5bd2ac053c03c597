//! Lease assertions that don't depend on process scheduling.
//!
//! Tests with a short TTL must tolerate losing any lease. Tests that require a lease to survive
//! must use [`LONG_TTL`].

use std::time::{Duration, SystemTime};

use anyhow::ensure;
use coordinator_core::trust::LeaseTiming;
use coordinator_harness::Redis;
use coordinator_harness::process::now;

use super::{Hold, LONG_TTL, Member, Tested, holds, until_holds};

/// A point in time that can be compared with tokens. A token is the server's time in milliseconds
/// (K1), so it shows when the lease was granted, even if the member reports the grant late.
pub(crate) struct TokenMark(u128);

impl TokenMark {
    pub(crate) fn now() -> Tested<Self> {
        Ok(Self(SystemTime::UNIX_EPOCH.elapsed()?.as_millis()))
    }

    /// Asserts that no lease granted after this mark began before `end`.
    #[track_caller]
    pub(crate) fn assert_quarantined_until(&self, end: Duration, holds: &[Hold]) {
        let mut later = holds.iter().filter(|hold| u128::from(hold.token) > self.0);
        let early = later.find(|hold| hold.from < end);
        assert_eq!(early, None, "lease granted before the quarantine ended at {end:?}");
    }
}

/// Waits until a member trusts `name` based on a grant or renewal requested after `since`. Returns
/// all holds so far.
pub(crate) async fn until_confirmed(
    members: &mut [Member],
    name: &str,
    ttl: Duration,
    since: Duration,
) -> Tested<Vec<Hold>> {
    let earlier_trust_ends = since + LeaseTiming::new(ttl)?.window();
    let is_later = |hold: &Hold| hold.to > earlier_trust_ends;
    until_holds(members, name, |all| all.iter().any(is_later)).await
}

/// Asserts that the leader of `x` keeps its term (I6) during and after the quarantine caused by a
/// fault at `since`. `server` must hold the group's keys, and the TTL must be [`LONG_TTL`].
pub(crate) async fn keeps_leading(
    members: &mut [Member],
    server: &Redis,
    since: Duration,
) -> Tested {
    let before = holds(members.iter_mut(), "x").await;
    until_confirmed(members, "x", LONG_TTL, since).await?;
    end_quarantine(server).await?;
    let ended = now();
    // Force a renewal. A holder renews immediately if it may have missed a notification.
    server.ask(&["CLIENT", "KILL", "TYPE", "pubsub"]).await?;
    let after = until_confirmed(members, "x", LONG_TTL, ended).await?;
    let tokens = |holds: &[Hold]| holds.iter().map(|hold| hold.token).collect::<Vec<_>>();
    assert_eq!(tokens(&after), tokens(&before), "{after:#?}");
    assert!(after.iter().all(|hold| hold.lost.is_none()), "{after:#?}");
    Ok(())
}

/// Ends the quarantine by backdating its start. Fails if no quarantine has started.
async fn end_quarantine(server: &Redis) -> Tested {
    let mut found = false;
    for key in server.ask(&["KEYS", "*:identity:"]).await?.list() {
        let since = server.ask(&["HGET", &key.text(), "since"]).await?.text();
        if since.parse().is_ok_and(|since: u64| since > 0) {
            server.ask(&["HSET", &key.text(), "since", "0"]).await?;
            found = true;
        }
    }
    ensure!(found, "the fault caused no quarantine");
    Ok(())
}
