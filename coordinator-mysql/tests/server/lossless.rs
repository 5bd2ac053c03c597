//! The promise that the store never loses an acknowledged write (I10).

use std::sync::Arc;

use coordinator_conformance::proxy::Proxy;
use coordinator_core::{
    Acquisition, Backend, FencingToken, Instance, Join, LockBackend, QuarantineCause, Renewal,
    StoreChange, Swap,
};
use coordinator_mysql::__private::replication_risks;
use coordinator_mysql::MySqlBackend;

use crate::sandbox::{
    FAILOVER, RESTART, Sandbox, TTL, claim, connect, long_quarantine, private_server, take, until,
};

type Locks = Arc<dyn LockBackend>;

/// Makes the promise, and returns a process that holds nothing.
async fn promise(sandbox: &Sandbox<'_>) -> Locks {
    let locks = sandbox.locks().await;
    locks.change_store(StoreChange::Lossless(true)).await.unwrap();
    locks
}

async fn until_granted(locks: &Locks, key: &str) {
    let claim = claim(key);
    until(async || matches!(locks.acquire(&claim).await, Ok(Acquisition::Granted(_)))).await;
}

async fn until_vetoed(locks: &Locks) {
    until(async || long_quarantine(locks).await == Some(QuarantineCause::WritesLost)).await;
}

/// I10, J3
#[tokio::test]
async fn a_restart_or_failover_that_loses_nothing_has_a_short_quarantine() {
    let Some(sandbox) = Sandbox::shared() else {
        return;
    };
    let rival = promise(&sandbox).await;
    let holder = sandbox.locks().await;
    let (held, token) = take(&holder, "k").await;
    for (event, key) in [(RESTART, "a"), (FAILOVER, "b")] {
        let before = sandbox.number("SELECT intact_since FROM $_identity").await;
        sandbox.run(event).await;
        until_granted(&rival, key).await;
        assert_eq!(long_quarantine(&holder).await, None);
        assert!(sandbox.number("SELECT intact_since FROM $_identity").await > before);
        let length = "SELECT quarantine_ends - intact_since FROM $_identity";
        assert_eq!(sandbox.number(length).await, 2_000_000);
    }
    assert_eq!(holder.renew(&held, token).await.unwrap(), Renewal::Renewed);
    assert_eq!(long_quarantine(&rival).await, None);
}

/// I10: the writer sends no further request.
#[tokio::test]
async fn a_process_whose_write_is_missing_restores_the_full_quarantine() {
    for write in ["grant", "renewal", "join", "swap"] {
        let Some(sandbox) = Sandbox::shared() else {
            return;
        };
        let observer = promise(&sandbox).await;
        let Backend { locks, members, assignments, .. } = sandbox.backend().await;
        let (locks, members, assignments) =
            (locks.unwrap(), members.unwrap(), assignments.unwrap());
        let (held, token) = take(&locks, "old").await;
        sandbox.back_up().await;
        let join = Join::new("g".into(), "m".into(), Instance::from_random(1), TTL);
        let swap = Swap::new("g".into(), "s".into(), FencingToken::new(1), "plan".into());
        match write {
            "grant" => drop(take(&locks, "new").await),
            "renewal" => assert_eq!(locks.renew(&held, token).await.unwrap(), Renewal::Renewed),
            "join" => drop(members.join(&join).await.unwrap()),
            _ => drop(assignments.swap(&swap).await.unwrap()),
        }
        sandbox.roll_back(FAILOVER).await;
        until_vetoed(&observer).await;
    }
}

/// I10: by then, the row has a higher revision than the lost one.
#[tokio::test]
async fn a_holder_that_reconnects_late_still_reports_its_lost_grant() {
    let Some(sandbox) = Sandbox::shared() else {
        return;
    };
    let (rival, url) = (promise(&sandbox).await, sandbox.server.url());
    let proxy = Proxy::before(&url).await.unwrap();
    let holder = connect(sandbox.config_at(&proxy.url(&url))).await.locks.unwrap();
    sandbox.back_up().await;
    take(&holder, "k").await;
    proxy.cut().await;
    sandbox.roll_back(FAILOVER).await;
    until_granted(&rival, "k").await;
    proxy.heal();
    until_vetoed(&rival).await;
}

/// I10, I6: the backend that renews the lease didn't acquire it.
#[tokio::test]
async fn a_renewal_that_must_restore_its_lease_restores_the_full_quarantine() {
    let Some(sandbox) = Sandbox::shared() else {
        return;
    };
    let locks = promise(&sandbox).await;
    sandbox.back_up().await;
    let (held, token) = take(&sandbox.locks().await, "k").await;
    sandbox.roll_back(RESTART).await;
    assert_eq!(long_quarantine(&locks).await, None);
    assert_eq!(locks.renew(&held, token).await.unwrap(), Renewal::Renewed);
    assert_eq!(long_quarantine(&locks).await, Some(QuarantineCause::WritesLost));
}

/// I10
#[tokio::test]
async fn the_promise_shortens_no_other_quarantine() {
    for case in ["restored", "emptied", "withdrawn", "made too late"] {
        let Some(sandbox) = Sandbox::shared() else {
            return;
        };
        let locks = promise(&sandbox).await;
        let change = async |change| locks.change_store(change).await.unwrap();
        let cause = match case {
            "restored" => {
                change(StoreChange::Restored).await;
                sandbox.run(RESTART).await;
                QuarantineCause::Restored
            }
            "emptied" => {
                sandbox.on_each_table("TRUNCATE #;").await;
                assert!(!locks.store_status().await.unwrap().lossless);
                QuarantineCause::Empty
            }
            _ => {
                change(StoreChange::Lossless(false)).await;
                sandbox.run(RESTART).await;
                change(StoreChange::Lossless(case == "made too late")).await;
                QuarantineCause::ServerChanged
            }
        };
        assert_eq!(long_quarantine(&locks).await, Some(cause), "{case}");
    }
}

/// I10
#[tokio::test]
async fn a_real_crash_has_a_short_quarantine_and_lagging_replicas_are_reported() {
    let Some(server) = private_server(&["--log-bin", "--server-id=1"]) else {
        return;
    };
    let sandbox = Sandbox::on(&server);
    let rival = promise(&sandbox).await;
    let holder = sandbox.locks().await;
    let (held, token) = take(&holder, "k").await;
    server.crash().unwrap();
    server.start_again().unwrap();
    until_granted(&rival, "other").await;
    let (renewal, _) = holder.renew_with_identity(&held, token).await.unwrap();
    assert_eq!((renewal, long_quarantine(&rival).await), (Renewal::Renewed, None));
    let length = "SELECT quarantine_ends - intact_since FROM $_identity";
    assert_eq!(sandbox.number(length).await, 2_000_000);

    let backend = MySqlBackend::connect(sandbox.config()).await.unwrap();
    let risks = async || format!("{:?}", replication_risks(&backend).await.unwrap());
    assert!(risks().await.contains("replication is off"));
    // MySQL needs a plugin for this.
    if backend.server_version().contains("MariaDB") {
        sandbox.run("SET GLOBAL rpl_semi_sync_master_enabled = ON").await;
        let risks = risks().await;
        assert!(risks.contains("for 10s") && risks.contains("AFTER_SYNC"), "{risks}");
    }
}
