//! The store's status, `max_ttl`, and reported restores.

use coordinator_core::{ErrorKind, LockError, QuarantineCause, Renewal, StoreChange, with_causes};
use coordinator_mysql::__private::inspect_only;

use crate::connecting::failure;
use crate::sandbox::{
    FAILOVER, LONG, RESTART, Sandbox, TTL, claim, connect, long_quarantine, take,
};

/// I1
#[tokio::test]
async fn the_status_names_the_cause_of_each_quarantine() {
    let Some(sandbox) = Sandbox::shared() else {
        return;
    };
    let locks = sandbox.locks().await;
    assert_eq!(locks.store_status().await.unwrap().quarantine, None);
    let (held, token) = take(&locks, "k").await;
    for (event, cause) in [
        (RESTART, QuarantineCause::ServerChanged),
        ("DELETE FROM $_identity", QuarantineCause::Empty),
        (FAILOVER, QuarantineCause::ServerChanged),
        ("UPDATE $_identity SET generation = 1", QuarantineCause::WritesLost),
        // An older version replaces only the identity row.
        ("UPDATE $_identity SET generation = generation + 1", QuarantineCause::Unknown),
    ] {
        sandbox.run(event).await;
        assert_eq!(long_quarantine(&locks).await, Some(cause), "{event}");
    }
    let (_, before) = locks.renew_with_identity(&held, token).await.unwrap();
    let operator = sandbox.locks().await;
    operator.change_store(StoreChange::Restored).await.unwrap();
    assert_eq!(long_quarantine(&locks).await, Some(QuarantineCause::Restored));
    let (renewal, after) = locks.renew_with_identity(&held, token).await.unwrap();
    assert_eq!(renewal, Renewal::Renewed);
    assert_ne!(before.unwrap(), after.unwrap());
}

/// I4
#[tokio::test]
async fn max_ttl_is_raised_in_the_urls_and_then_in_the_store() {
    let Some(sandbox) = Sandbox::shared() else {
        return;
    };
    let raised = async || connect(sandbox.config().max_ttl(TTL * 2)).await.locks.unwrap();
    let first = sandbox.locks().await;
    let (operator, running) = (raised().await, raised().await);
    assert_eq!(running.ttl_limit(), TTL);
    for (locks, wanted, advice) in
        [(&first, TTL * 2, "every process's URL"), (&operator, TTL / 2, "can't be lowered")]
    {
        let change = StoreChange::RaiseMaxTtl(wanted);
        let error = locks.change_store(change).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Rejected);
        assert!(with_causes(&error).contains(advice), "{error:?}");
    }
    let raise = StoreChange::RaiseMaxTtl(TTL * 2);
    operator.change_store(raise).await.unwrap();
    let mut long = claim("k");
    long.ttl = TTL * 2;
    running.holder(&long.key).await.unwrap();
    running.acquire(&long).await.unwrap();
    failure(sandbox.config(), "use 1200s").await;
}

/// I4
#[tokio::test]
async fn a_backup_from_before_a_raise_gets_the_longer_quarantine() {
    let Some(sandbox) = Sandbox::shared() else {
        return;
    };
    let raised = async || connect(sandbox.config().max_ttl(TTL * 2)).await.locks.unwrap();
    sandbox.locks().await;
    sandbox.back_up().await;
    let running = raised().await;
    let raise = StoreChange::RaiseMaxTtl(TTL * 2);
    running.change_store(raise).await.unwrap();
    sandbox.roll_back(RESTART).await;
    for (locks, max_ttl) in [(raised().await, TTL), (running, TTL * 2)] {
        let status = locks.store_status().await.unwrap();
        assert_eq!(status.max_ttl, max_ttl);
        assert!(status.quarantine.unwrap().ends_within > TTL + LONG);
    }
}

/// I4, I10: a process with a lower value has started the quarantine, which has since ended. A
/// lossless restart may have followed.
#[tokio::test]
async fn a_higher_max_ttl_extends_a_quarantine_that_has_ended() {
    const ELEVEN_MINUTES_PASS: &str = "UPDATE $_identity SET \
        quarantine_ends = quarantine_ends - 660000000, intact_since = intact_since - 660000000";
    for (is_restarted, is_raised) in [(false, false), (false, true), (true, false), (true, true)] {
        let Some(sandbox) = Sandbox::shared() else {
            return;
        };
        let low = connect(sandbox.config().trust_empty_store(false)).await;
        let low = low.locks.unwrap();
        sandbox.run(ELEVEN_MINUTES_PASS).await;
        if is_restarted {
            low.change_store(StoreChange::Lossless(true)).await.unwrap();
            sandbox.run(RESTART).await;
            assert_eq!(long_quarantine(&low).await, None);
            sandbox.run(ELEVEN_MINUTES_PASS).await;
        }
        let config = sandbox.config().max_ttl(TTL * 2);
        let inspector = connect(inspect_only(config.clone())).await.locks.unwrap();
        assert_eq!(inspector.store_status().await.unwrap().quarantine, None);
        if is_raised {
            let raise = StoreChange::RaiseMaxTtl(TTL * 2);
            inspector.change_store(raise).await.unwrap();
        }
        let high = connect(config).await.locks.unwrap();
        let refused = high.acquire(&claim("k")).await;
        let is_quarantined = matches!(refused, Err(LockError::Quarantined { .. }));
        assert!(is_quarantined, "{is_restarted} {is_raised}: {refused:?}");
        assert!(long_quarantine(&inspector).await.is_some());
    }
}
