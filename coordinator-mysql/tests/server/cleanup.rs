//! Listing rows, and deleting old ones.

use std::time::Duration;

use coordinator_core::rules::{GroupRecord, LeaseRecord, RequestContext};
use coordinator_core::{
    FencingToken, Instance, Join, Joined, Key, MAX_MEMBERS, MembershipStore, Moment,
};
use coordinator_mysql::Fence as _;

use crate::fence::Guard;
use crate::interceptor::Interceptor;
use crate::sandbox::{Sandbox, TTL, claim, connect, take};

async fn join_and_leave(members: &dyn MembershipStore, name: &str) {
    let mut join = Join::new("g".into(), name.into(), Instance::from_random(1), TTL);
    join.fixed = name == "static";
    if name == "worker" {
        join.profile.keyspaces.insert("orders".into());
    }
    let Joined::Member { incarnation, .. } = members.join(&join).await.unwrap() else {
        panic!("`{name}` is taken");
    };
    members.leave(&join.group, &join.id, incarnation).await.unwrap();
}

#[tokio::test]
async fn listings_match_names_byte_for_byte() {
    let Some(sandbox) = Sandbox::shared() else {
        return;
    };
    let backend = sandbox.backend().await;
    let (locks, assignments) = (backend.locks.unwrap(), backend.assignments.unwrap());
    for key in ["é_/a", "É_/a", "e_/a", "éx/a", "é_/expired"] {
        take(&locks, key).await;
    }
    sandbox.age::<LeaseRecord>("é_/expired").await;
    let held = locks.holders(&"é_/".into()).await.unwrap();
    assert_eq!(held.into_keys().collect::<Vec<_>>(), [Key::new("é_/a")]);
    for name in ["g", "G", "g "] {
        assignments.lead(&name.into(), &name.into(), FencingToken::new(1)).await.unwrap();
    }
    assert_eq!(assignments.keyspaces(&"g".into()).await.unwrap(), ["g".into()].into());
}

/// K3
#[tokio::test]
async fn old_leases_and_members_are_deleted_unless_they_are_in_use() {
    let Some(sandbox) = Sandbox::shared() else {
        return;
    };
    let backend = sandbox.backend().await;
    let (locks, members) = (backend.locks.unwrap(), backend.members.unwrap());
    let (_, token) = take(&locks, "fenced").await;
    take(&locks, "held").await;
    take(&locks, "old").await;
    let now = Moment::since_origin(Duration::from_secs(1000));
    for key in ["fenced", "old"] {
        let mut ancient = LeaseRecord::default();
        ancient
            .acquire(&claim(key), RequestContext { now, max_ttl: TTL, quarantine: None })
            .unwrap();
        sandbox.edit(key, |it| *it = ancient).await;
    }
    for name in ["generated", "static"] {
        join_and_leave(&*members, name).await;
        sandbox.age::<GroupRecord>(name).await;
    }
    sandbox.run("UPDATE $_record SET revision = 1").await;
    let mut tx = sandbox.pool.begin().await.unwrap();
    Guard::new("fenced", token, locks.store()).fence(&mut tx).await.unwrap();

    let janitor = connect(sandbox.config().cleanup(true)).await;
    sandbox
        .until_number("SELECT COUNT(*) FROM $_record WHERE name IN ('old', 'generated')", 0)
        .await;
    assert_eq!(sandbox.number("SELECT COUNT(*) FROM $_record").await, 3);
    assert_eq!(sandbox.number("SELECT COUNT(*) FROM $_counter").await, 3);
    assert_eq!(sandbox.number("SELECT high_water FROM $_identity").await, 1_000_000);

    let ahead = token.get() + 3_600_000;
    sandbox.run(&format!("UPDATE $_identity SET high_water = {ahead}")).await;
    assert!(take(&janitor.locks.unwrap(), "old").await.1.get() > ahead);
}

#[tokio::test]
async fn cleanup_skips_members_that_are_unreadable_or_already_deleted() {
    let Some(sandbox) = Sandbox::shared() else {
        return;
    };
    let members = sandbox.backend().await.members.unwrap();
    for name in ["a", "b", "c"] {
        join_and_leave(&*members, name).await;
        sandbox.age::<GroupRecord>(name).await;
    }
    // Cleanup visits the rows in order of ID.
    sandbox.run("UPDATE $_record SET revision = 1").await;
    sandbox.run("UPDATE $_record SET body = 'junk' ORDER BY id LIMIT 1").await;
    let rival = sandbox.run("DELETE FROM $_record WHERE body != 'junk' ORDER BY id LIMIT 1");

    let proxy = Interceptor::start(&sandbox).await;
    let cleanup = async {
        let _janitor = connect(proxy.config().cleanup(true)).await;
        sandbox.until_number("SELECT COUNT(*) FROM $_record", 1).await;
    };
    let reads_member = |sql: &str| sql.contains("r.body");
    proxy.interrupt(cleanup, reads_member, rival).await.1.unwrap();
    let requests = proxy.take_requests();
    assert_eq!(requests.iter().find(|it| it.starts_with("INSERT")), None);
}

/// Clause 8 of `MembershipStore`.
#[tokio::test]
async fn surplus_tombstones_are_deleted_unless_they_may_own_shards() {
    let Some(sandbox) = Sandbox::shared() else {
        return;
    };
    let members = sandbox.backend().await.members.unwrap();
    for name in ["static", "worker", "surplus", "recent"] {
        join_and_leave(&*members, name).await;
    }
    for power in 0..MAX_MEMBERS.ilog2() {
        let revision = format!("revision + (1 << {power})");
        let double = format!(
            "INSERT INTO $_record (id, kind, scope, name, revision, body) \
             SELECT {revision}, kind, scope, name, {revision}, body \
             FROM $_record WHERE name = 'recent'"
        );
        sandbox.run(&double).await;
    }
    let _janitor = connect(sandbox.config().cleanup(true)).await;
    sandbox.until_number("SELECT COUNT(*) FROM $_record WHERE name = 'surplus'", 0).await;
    let kept = sandbox.number("SELECT COUNT(*) FROM $_record").await;
    assert_eq!(usize::try_from(kept), Ok(MAX_MEMBERS + 2));
}
