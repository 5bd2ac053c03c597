//! Passing a lease on during a quarantine (I9).

use coordinator_core::{Claim, FencingToken, Renewal, StoreChange};
use coordinator_harness::Redis;
use coordinator_harness::redis::{Space, fresh_space};
use tokio::time::timeout;

use crate::redis::fixture::{
    Locks, ask, assert_quarantined, claim, exists, grant, identity_key, key, locks,
    replace_identity_like_0_1_2, trusting, until,
};
use crate::redis::{FAR, LONG};

/// Acquires `x`, loses the store's identity, and renews under the new one.
async fn renewed_in_quarantine(space: &Space) -> (Locks, Claim, FencingToken) {
    let (locks, mut held) = (locks(trusting(space).max_ttl(FAR)).await, claim("x", 1, FAR));
    let token = grant(&locks, &held).await;
    let renew = async || locks.renew_with_identity(&held, token).await.expect("a reply");
    assert_eq!(renew().await, (Renewal::Renewed, None));
    ask(space, &["DEL", &identity_key(space)]);
    let (renewal, identity) = renew().await;
    assert!(renewal == Renewal::Renewed && identity.is_some());
    held.renewed_under = identity;
    (locks, held, token)
}

/// I9.
#[tokio::test]
async fn a_release_wakes_the_waiter_and_only_exempts_its_own_key() -> anyhow::Result<()> {
    let Some(space) = fresh_space() else {
        return Ok(());
    };
    let (locks, held, token) = renewed_in_quarantine(&space).await;
    let (waiter, mut next) = (locks.clone(), claim("x", 2, FAR));
    let turn = tokio::spawn(async move { waiter.wait_turn(&claim("x", 2, FAR)).await });
    let queue = key(&space, "line:g/lock/x");
    until("the waiter is queued", async || exists(&space, &queue)).await;
    locks.release(&held, token, None).await?;
    timeout(LONG, turn).await???;
    let next_token = grant(&locks, &next).await;
    assert!(next_token > token);
    // The grant may have arrived too late to be used without a renewal.
    next.trusted = false;
    assert_eq!(locks.renew(&next, next_token).await?, Renewal::Renewed);
    assert_quarantined(&locks, "y").await;
    Ok(())
}

/// I9: the store can't tell whether the holder received the renewal's response in time.
#[tokio::test]
async fn a_release_without_the_identity_exempts_nothing() -> anyhow::Result<()> {
    let Some(space) = fresh_space() else {
        return Ok(());
    };
    let (locks, mut held, token) = renewed_in_quarantine(&space).await;
    held.renewed_under = None;
    locks.release(&held, token, None).await?;
    assert_quarantined(&locks, "x").await;
    Ok(())
}

/// I9.
#[tokio::test]
async fn an_exemption_ends_with_its_identity() -> anyhow::Result<()> {
    for (is_older, is_released_first) in
        [(false, false), (false, true), (true, false), (true, true)]
    {
        let Some(space) = fresh_space() else {
            return Ok(());
        };
        let (locks, held, token) = renewed_in_quarantine(&space).await;
        if is_released_first {
            locks.release(&held, token, None).await?;
        }
        if is_older {
            replace_identity_like_0_1_2(&space);
        } else {
            locks.change_store(StoreChange::Restored).await?;
        }
        locks.release(&held, token, None).await?;
        assert_quarantined(&locks, "x").await;
    }
    Ok(())
}

/// I8, I9: until the replica lag has passed, the old primary may still grant the lease.
#[tokio::test]
async fn a_renewal_proves_nothing_while_a_deposed_primary_may_accept_writes() -> anyhow::Result<()>
{
    let Some(server) = Redis::start(&[("min-replicas-max-lag", "600")]).await? else {
        return Ok(());
    };
    let _replica = Redis::replica_of(&server, server.port(), &[]).await?;
    server.ask(&["CONFIG", "SET", "min-replicas-to-write", "1"]).await?;
    let is_writable = async || server.ask(&["SET", "k", "v"]).await.is_ok();
    until("the replica is online", is_writable).await;
    let space = Space::at(server.url());
    let (locks, held) = (locks(trusting(&space).max_ttl(FAR)).await, claim("x", 1, FAR));
    let token = grant(&locks, &held).await;
    ask(&space, &["DEL", &identity_key(&space)]);
    let early = locks.renew_with_identity(&held, token).await?;
    assert_eq!(early, (Renewal::Renewed, None));
    let earlier = format!("-{}", (FAR / 2).as_micros());
    ask(&space, &["HINCRBY", &identity_key(&space), "since", &earlier]);
    assert!(locks.renew_with_identity(&held, token).await?.1.is_some());
    Ok(())
}

/// I9: a flush closes no connection, so the alarm comes from another request's reply.
#[tokio::test]
async fn a_new_identity_raises_the_alarm() -> anyhow::Result<()> {
    let Some(space) = fresh_space() else {
        return Ok(());
    };
    let (locks, held) = (locks(trusting(&space).max_ttl(FAR)).await, claim("x", 1, FAR));
    let token = grant(&locks, &held).await;
    ask(&space, &["DEL", &identity_key(&space)]);
    let alarm = timeout(LONG, locks.alarm(&held, token));
    let (alarm, ()) = tokio::join!(biased; alarm, assert_quarantined(&locks, "y"));
    Ok(alarm??)
}
