//! Data losses that look harmless. In each, the holder is cut off and can't report its lost grant.

use std::time::{Duration, Instant};

use coordinator_conformance::proxy::Proxy;
use coordinator_core::{Acquisition, ErrorKind, MIN_TTL, StoreChange};
use futures_util::future::join_all;

use crate::sandbox::{FAILOVER, RESTART, Sandbox, claim, connect, until};

const MAX_TTL: Duration = Duration::from_secs(2);

#[derive(Debug, Clone, Copy)]
enum Case {
    /// The server has been running for longer than `max_ttl` when its tables are dropped.
    WipedLongAfterStart,
    /// An operator initializes the wiped store, and promises that it is lossless.
    WipedAndDeclaredNew,
    /// The address moves to a long-running copy, such as a standby that missed the last commit.
    MovedToCopy,
    /// The same server restarts from a snapshot.
    RestartedFromSnapshot,
}

/// I2, I5, J3: the rival was also cut off for `max_ttl`, and the only lease on record is a short one.
async fn assert_no_overlap(case: Case) {
    let Some(sandbox) = Sandbox::shared() else {
        return;
    };
    let (url, config) = (sandbox.server.url(), sandbox.config().max_ttl(MAX_TTL));
    let holder = connect(config.clone()).await.locks.unwrap();
    let proxy = Proxy::before(&url).await.unwrap();
    let through_proxy = sandbox.config_at(&proxy.url(&url)).max_ttl(MAX_TTL);
    let rival = connect(through_proxy.trust_empty_store(false)).await;
    let (rival, checkpoints) = (rival.locks.unwrap(), rival.checkpoints.unwrap());
    let [mut short, mut held, mut wanted] = ["short", "k", "k"].map(claim);
    (short.ttl, held.ttl, wanted.ttl) = (MIN_TTL, MAX_TTL, MAX_TTL);
    holder.acquire(&short).await.unwrap();
    sandbox.back_up().await;
    proxy.cut().await;
    let cut_at = Instant::now();
    until(async || {
        let error = rival.holder(&wanted.key).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Unavailable);
        cut_at.elapsed() > MAX_TTL
    })
    .await;

    let sent_at = Instant::now();
    let Acquisition::Granted(token) = holder.acquire(&held).await.unwrap() else {
        panic!("the lock is held");
    };
    match case {
        Case::WipedLongAfterStart => sandbox.on_each_table("DROP TABLE #;").await,
        Case::WipedAndDeclaredNew => {
            sandbox.on_each_table("DROP TABLE #;").await;
            let operator = connect(config.trust_empty_store(false)).await.locks.unwrap();
            operator.change_store(StoreChange::Lossless(true)).await.unwrap();
        }
        Case::MovedToCopy => sandbox.roll_back(FAILOVER).await,
        Case::RestartedFromSnapshot => sandbox.roll_back(RESTART).await,
    }
    proxy.heal();
    until(async || matches!(rival.acquire(&wanted).await, Ok(Acquisition::Granted(_)))).await;
    assert!(sent_at.elapsed() >= MAX_TTL, "{case:?}");
    // A token is the time of its grant. Schedules don't repeat a run from before `intact_since`.
    let time = checkpoints.store_time(&"g".into()).await.unwrap().unwrap();
    assert!(time.intact_since >= Some(token.get()), "{case:?}");
}

#[tokio::test]
async fn no_lease_is_granted_while_a_lost_one_may_be_in_use() {
    let cases = [
        Case::WipedLongAfterStart,
        Case::WipedAndDeclaredNew,
        Case::MovedToCopy,
        Case::RestartedFromSnapshot,
    ];
    join_all(cases.map(assert_no_overlap)).await;
}
