//! Behavior after the server's clock is set back (R3). The tests simulate this by moving stored
//! timestamps forward.

use std::time::Duration;

use coordinator_core::{Acquisition, Group, Instance, Join, LockError, MemberState};
use coordinator_harness::Warnings;
use coordinator_harness::redis::{Space, fresh_space};

use crate::redis::fixture::{
    ask, backend, claim, config, grant, identity_key, key, lease_key, locks, trusting, until,
};
use crate::redis::{FAR, LONG};

/// Two hours, in microseconds.
const STEP: &str = "7200000000";
const TTL: Duration = Duration::from_millis(300);

fn shift(space: &Space, key: &str, field: &str) {
    ask(space, &["HINCRBY", key, field, STEP]);
}

/// R3: a dead holder's lease expires one TTL after the clock step is detected.
#[tokio::test]
async fn a_dead_holders_lease_ends_after_its_ttl_with_a_warning() {
    let Some(space) = fresh_space() else { return };
    let mut warnings = Warnings::listen();
    let locks = locks(trusting(&space).max_ttl(FAR * 24)).await;
    let first = grant(&locks, &claim("x", 1, TTL)).await;
    shift(&space, &lease_key(&space, "x"), "expires");
    let rival = claim("x", 2, TTL);
    match locks.acquire(&rival).await {
        Ok(Acquisition::HeldBy(holder)) => assert_eq!(holder.free_in, Some(TTL)),
        other => panic!("the holder may still trust its lease: {other:?}"),
    }
    warnings.until(&["clock stepped back"], LONG).await;
    until("the lease is granted", async || {
        matches!(locks.acquire(&rival).await, Ok(Acquisition::Granted(token)) if token > first)
    })
    .await;
}

/// R3: older releases grant a lease without updating the TTL stored by an earlier grant.
#[tokio::test]
async fn a_lease_from_an_older_release_is_capped_at_max_ttl() {
    let Some(space) = fresh_space() else { return };
    let locks = locks(trusting(&space).max_ttl(FAR)).await;
    grant(&locks, &claim("x", 1, TTL)).await;
    ask(&space, &["HINCRBY", &lease_key(&space, "x"), "token", "1"]);
    shift(&space, &lease_key(&space, "x"), "expires");
    let holders = locks.holders(&"g/".into()).await.expect("a list");
    let free_in: Vec<_> = holders.values().map(|holder| holder.free_in).collect();
    assert_eq!(free_in, [Some(FAR)]);
}

/// R3: a reservation still expires after the clock is set back.
#[tokio::test]
async fn a_reservation_for_a_dead_successor_ends() {
    let Some(space) = fresh_space() else { return };
    let locks = locks(trusting(&space)).await;
    let first = claim("x", 1, LONG);
    let token = grant(&locks, &first).await;
    locks.release(&first, token, Some(&"dead".into())).await.expect("a release");
    for field in ["expires", "kept_until", "shared_from"] {
        shift(&space, &lease_key(&space, "x"), field);
    }
    until("the lease is granted", async || {
        matches!(locks.acquire(&claim("x", 2, TTL)).await, Ok(Acquisition::Granted(_)))
    })
    .await;
}

/// R3: the remaining quarantine is capped at `max_ttl` after the clock is set back.
#[tokio::test]
async fn a_quarantine_lasts_no_longer_than_max_ttl() {
    let Some(space) = fresh_space() else { return };
    let locks = locks(config(&space, "max_ttl_seconds=1")).await;
    shift(&space, &identity_key(&space), "since");
    let claim = claim("x", 1, TTL);
    match locks.acquire(&claim).await {
        Err(LockError::Quarantined { ends_within, .. }) => {
            assert_eq!(ends_within, Duration::from_secs(1));
        }
        other => panic!("expected a quarantine, got {other:?}"),
    }
    until("the quarantine ends", async || locks.acquire(&claim).await.is_ok()).await;
}

/// R3: each member's remaining time is capped at its own TTL after the clock is set back.
#[tokio::test]
async fn a_dead_member_becomes_due_after_its_own_ttl() {
    let Some(space) = fresh_space() else { return };
    let members = backend(trusting(&space).max_ttl(FAR)).await.members.expect("members");
    let group = Group::from("g");
    for (name, ttl) in [("alive", FAR), ("dead", TTL)] {
        let join = Join::new(group.clone(), name.into(), Instance::from_bytes([1; 16]), ttl);
        members.join(&join).await.expect("a reply");
    }
    let shift_all = "for _, member in ipairs(redis.call('ZRANGE', KEYS[1], 0, -1)) do redis.call('ZINCRBY', KEYS[1], ARGV[1], member) end";
    ask(&space, &["EVAL", shift_all, "1", &key(&space, "expiry:"), STEP]);
    until("only the dead member is due", async || {
        let snapshot = members.snapshot(&group).await.expect("a snapshot");
        let due = snapshot.members.iter().filter(|member| member.state == MemberState::Due);
        due.map(|member| member.id.as_str()).eq(["dead"])
    })
    .await;
}
