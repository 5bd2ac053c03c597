//! Sessions that disagree about which server they are connected to (I11).

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use coordinator_core::{Acquisition, LockBackend, Renewal, with_causes};
use coordinator_mysql::__private::{diagnose, read_only};
use coordinator_mysql::{ConnectError, MySqlBackend, MySqlConfig};

use futures_util::future::join_all;

use crate::interceptor::Interceptor;
use crate::sandbox::{
    FAILOVER, Sandbox, claim, connect, long_quarantine, private_server, take, until,
};

type Locks = Arc<dyn LockBackend>;

const GENERATION: &str = "SELECT generation FROM $_identity";
const PINS: &str = "SELECT COUNT(*) FROM $_record WHERE kind = 'store' AND announced <> 0";

/// Longer than a process waits before it takes the identity back.
const QUARANTINE: Duration = Duration::from_secs(2);

async fn locks_at(config: MySqlConfig) -> Locks {
    connect(config).await.locks.unwrap()
}

async fn other_node(sandbox: &Sandbox<'_>) -> Interceptor {
    let proxy = Interceptor::start(sandbox).await;
    proxy.lead_to_other_node(true);
    proxy
}

async fn is_granted(locks: &Locks) -> bool {
    let mut claim = claim("k");
    claim.ttl = QUARANTINE;
    matches!(locks.acquire(&claim).await, Ok(Acquisition::Granted(_)))
}

async fn is_refused(locks: &Locks) -> bool {
    let response = locks.store_status().await;
    response.is_err_and(|error| with_causes(&error).contains("connect to the same node"))
}

/// I1
#[tokio::test]
async fn a_new_server_id_starts_only_one_quarantine() {
    let Some(server) = private_server(&[]) else {
        return;
    };
    let sandbox = Sandbox::on(&server);
    let old = sandbox.locks().await;
    let (held, token) = take(&old, "k").await;
    sandbox.run("SET GLOBAL server_id = 4711").await;
    let new = sandbox.locks().await;
    let generation = sandbox.number(GENERATION).await;
    for locks in [&old, &new, &old] {
        assert_eq!(locks.renew(&held, token).await.unwrap(), Renewal::Renewed);
        assert_eq!(sandbox.number(GENERATION).await, generation);
    }
    assert_eq!(sandbox.number(PINS).await, 0);
    // Released versions compute this value when they connect.
    let is_compatible = "SELECT server = CRC32(CONCAT_WS('/', HEX(@@hostname), @@port, 4711, \
        HEX(@@datadir))) FROM $_identity";
    assert_eq!(sandbox.number(is_compatible).await, 1);
}

/// I1: sessions stay open, as in Aurora's zero-downtime restart. The start time moves forward, then
/// backward, and then together with the rest of the fingerprint.
#[tokio::test]
async fn each_reset_of_the_uptime_starts_only_one_quarantine() {
    let Some(sandbox) = Sandbox::shared() else {
        return;
    };
    let (proxy, key) = (Interceptor::start(&sandbox).await, "k".into());
    let mut fleet = vec![locks_at(proxy.config()).await, locks_at(proxy.config()).await];
    let (held, token) = take(&fleet[0], "k").await;
    // Concurrent requests mix new sessions with the old ones.
    let work = async |fleet: &[Locks]| {
        for locks in fleet {
            join_all((0..8).map(|_| locks.holders(&key))).await;
            assert_eq!(locks.renew(&held, token).await.unwrap(), Renewal::Renewed);
        }
    };
    for (offset, event) in [(500, "DO 0"), (300, "DO 0"), (700, FAILOVER)] {
        proxy.reset_uptime(offset);
        sandbox.run(event).await;
        work(&fleet).await;
        fleet.push(locks_at(proxy.config()).await);
        work(&fleet).await;
        // Processes may race to replace a generation, but only one of them succeeds.
        let requests = proxy.take_requests();
        let updates = requests.iter().filter(|it| it.contains("_identity SET generation"));
        let replaced: BTreeSet<_> = updates
            .map(|it| it.split_once("WHERE generation = ").unwrap().1.split(' ').next())
            .collect();
        assert_eq!(replaced.len(), 1, "at offset {offset}");
        assert!(long_quarantine(&fleet[0]).await.is_some());
    }
}

/// I11
#[tokio::test]
async fn processes_on_a_second_node_are_refused_until_the_first_is_no_longer_used() {
    let Some(sandbox) = Sandbox::shared() else {
        return;
    };
    let second = other_node(&sandbox).await;
    let config = second.config().max_ttl(QUARANTINE);
    let incumbent = locks_at(sandbox.config().max_ttl(QUARANTINE)).await;
    let rival = locks_at(config.clone()).await;
    // The quarantine ends, although the rival keeps trying. Only a stall lets the rival win.
    let has_won = async |winner, loser| is_refused(loser).await && is_granted(winner).await;
    until(async || has_won(&incumbent, &rival).await || has_won(&rival, &incumbent).await).await;
    drop(rival);

    // The incumbent needs no further requests to keep its pin.
    let is_new_process_refused = async || {
        incumbent.store_status().await.ok();
        let connected = MySqlBackend::connect(config.clone()).await;
        matches!(connected, Err(ConnectError::OtherPrimary { .. }))
    };
    until(is_new_process_refused).await;
    let inspector = MySqlBackend::connect(read_only(config.clone())).await;
    let inspector = inspector.unwrap();
    assert!(diagnose(&inspector).await.unwrap().contested.is_some());

    // After a real failover, a new process waits for the pin to lapse.
    drop(incumbent);
    let pin = "SELECT CAST(SUM(announced) AS SIGNED) < (UNIX_TIMESTAMP() - 1) * 1000000 \
        FROM $_record WHERE kind = 'store'";
    sandbox.until_number(pin, 1).await;
    let successor = locks_at(config).await;
    assert_eq!(sandbox.number(PINS).await, 0);
    until(async || is_granted(&successor).await).await;
}

/// I11: a load balancer switches to another node, but leaves existing connections open.
#[tokio::test]
async fn a_process_follows_a_failover_although_the_old_node_still_works() {
    let Some(sandbox) = Sandbox::shared() else {
        return;
    };
    let balancer = Interceptor::start(&sandbox).await;
    let holder = locks_at(balancer.config()).await;
    let (held, token) = take(&holder, "k").await;
    balancer.lead_to_other_node(true);
    connect(balancer.config()).await;
    let generation = sandbox.number(GENERATION).await;
    assert_eq!(holder.renew(&held, token).await.unwrap(), Renewal::Renewed);
    assert_eq!(sandbox.number(GENERATION).await, generation);
    assert_eq!(sandbox.number(PINS).await, 0);
}

/// I11
#[tokio::test]
async fn a_process_behind_a_round_robin_balancer_settles_on_one_node() {
    let Some(sandbox) = Sandbox::shared() else {
        return;
    };
    let balancer = Interceptor::start(&sandbox).await;
    balancer.alternate(true);
    let locks = locks_at(balancer.config().max_ttl(QUARANTINE)).await;
    // Concurrent requests keep opening connections.
    let key = "k".into();
    let burst = async || join_all((0..8).map(|_| locks.holders(&key))).await;
    until(async || burst().await.iter().all(Result::is_ok) && sandbox.number(PINS).await == 1)
        .await;
    let generation = sandbox.number(GENERATION).await;
    until(async || burst().await.iter().all(Result::is_ok) && is_granted(&locks).await).await;
    assert_eq!(sandbox.number(GENERATION).await, generation);

    // The process moves on once its node is out of the rotation. One of the two must be.
    balancer.alternate(false);
    for is_other_node in [true, false] {
        balancer.lead_to_other_node(is_other_node);
        balancer.disconnect();
        until(async || burst().await.iter().all(Result::is_ok)).await;
    }
    assert!(sandbox.number(GENERATION).await > generation);
}
