//! Listing rows, and deleting old ones.

use std::time::Duration;

use coordinator_core::rules::{GroupRecord, LeaseRecord, RequestContext};
use coordinator_core::{FencingToken, Instance, Join, Joined, Key, Moment};
use coordinator_mysql::Fence as _;

use crate::fence::Guard;
use crate::sandbox::{Sandbox, TTL, claim, connect, take};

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
        assignments
            .lead(&name.into(), &name.into(), FencingToken::new(1))
            .await
            .unwrap();
    }
    assert_eq!(
        assignments.keyspaces(&"g".into()).await.unwrap(),
        ["g".into()].into()
    );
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
            .acquire(
                &claim(key),
                RequestContext {
                    now,
                    max_ttl: TTL,
                    quarantine: None,
                },
            )
            .unwrap();
        sandbox.edit(key, |it| *it = ancient).await;
    }
    for name in ["generated", "static"] {
        let mut join = Join::new("g".into(), name.into(), Instance::from_random(1), TTL);
        join.fixed = name == "static";
        let Joined::Member { incarnation, .. } = members.join(&join).await.unwrap() else {
            panic!("`{name}` is taken");
        };
        members
            .leave(&join.group, &join.id, incarnation)
            .await
            .unwrap();
        sandbox.age::<GroupRecord>(name).await;
    }
    sandbox.run("UPDATE $_record SET revision = 1").await;
    let mut tx = sandbox.pool.begin().await.unwrap();
    Guard::new("fenced", token, locks.store())
        .fence(&mut tx)
        .await
        .unwrap();

    let janitor = connect(sandbox.config().cleanup(true)).await;
    sandbox
        .until_number(
            "SELECT COUNT(*) FROM $_record WHERE name IN ('old', 'generated')",
            0,
        )
        .await;
    assert_eq!(sandbox.number("SELECT COUNT(*) FROM $_record").await, 3);
    assert_eq!(sandbox.number("SELECT COUNT(*) FROM $_counter").await, 3);
    assert_eq!(
        sandbox.number("SELECT high_water FROM $_identity").await,
        1_000_000
    );

    let ahead = token.get() + 3_600_000;
    sandbox
        .run(&format!("UPDATE $_identity SET high_water = {ahead}"))
        .await;
    assert!(take(&janitor.locks.unwrap(), "old").await.1.get() > ahead);
}
