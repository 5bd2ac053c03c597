//! Leaders that are partitioned from the server.

use std::time::Duration;

use coordinator_harness::process::now;
use coordinator_harness::{Direction, Mode, Proxy};

use super::common::elections::{TTL, b_leads_on, candidate, until_deposed};
use super::kit::{
    Hold, LONG_TTL, Member, Sandbox, Store as _, Tested, first_of, holds, one_at_a_time,
    until_answer, until_one_leads,
};

/// A leader `a` behind a proxy, and a directly connected candidate `b`.
pub(crate) struct Pair {
    pub(crate) sandbox: Sandbox,
    pub(crate) proxy: Proxy,
    pub(crate) members: Vec<Member>,
}

impl Pair {
    pub(crate) async fn at(sandbox: Sandbox) -> Tested<Self> {
        Self::with_ttl(sandbox, TTL).await
    }

    /// Like `at`, but with a custom TTL for the leader.
    pub(crate) async fn with_ttl(sandbox: Sandbox, ttl: Duration) -> Tested<Self> {
        let proxy = Proxy::before(sandbox.server()).await?;
        let mut a = candidate("a", &sandbox.through(&proxy), ttl)?;
        a.until("elected x").await?;
        let mut b = candidate("b", &sandbox.url(), LONG_TTL)?;
        b.until("ready").await?;
        sandbox.until_waiting(1).await?;
        let members = vec![a, b];
        Ok(Self { sandbox, proxy, members })
    }

    /// Waits until `b` is elected, and returns how long after `since` that happened.
    pub(crate) async fn taken_over(&mut self, since: Duration) -> Tested<Duration> {
        let elected = self.members[1].until("elected x").await?;
        Ok(elected.at.saturating_sub(since))
    }

    /// Heals the network, and asserts that `a` rejoins the queue while `b` keeps leading.
    async fn healed(&mut self) -> Tested {
        self.proxy.close_client_side().await;
        self.proxy.set(Direction::Both, Mode::Pass);
        until_deposed(&mut self.members[0]).await?;
        self.sandbox.until_waiting(1).await?;
        b_leads_on(&holds(&mut self.members, "x").await);
        Ok(())
    }
}

/// E5, R4, D3: no traffic passes between the leader and the server, and both consider the
/// connection open.
#[tokio::test]
async fn e5_a_leader_behind_a_silent_network_steps_down_before_the_next_starts() -> Tested {
    for sandbox in Sandbox::each_kind_of_lease() {
        let mut pair = Pair::at(sandbox).await?;
        let cut = now();
        pair.proxy.set(Direction::Both, Mode::Hold);
        let took = pair.taken_over(cut).await?;
        println!("E5 failover after a silent partition, {}: {took:?}", pair.sandbox);
        pair.healed().await?;
        let terms = holds([&mut pair.members[0]], "x").await;
        let expired = |term: &Hold| term.lost.as_deref() == Some("expired");
        assert!(terms.iter().all(expired), "{terms:#?}");
    }
    Ok(())
}

/// E5: the server's side of every connection is closed, but the leader doesn't notice and keeps
/// running.
#[tokio::test]
async fn e5_a_successor_waits_out_a_leader_with_half_closed_connections() -> Tested {
    for sandbox in Sandbox::each() {
        let mut pair = Pair::at(sandbox).await?;
        let cut = now();
        if Sandbox::POOLS_RENEWALS {
            pair.proxy.set(Direction::Both, Mode::Hold);
        }
        pair.proxy.close_server_side().await;
        let took = pair.taken_over(cut).await?;
        println!("E5 failover after a half-close, {}: {took:?}", pair.sandbox);
        pair.healed().await?;
    }
    Ok(())
}

/// E16, T2, D1: requests that the leader sent during a partition arrive after another member has
/// taken over.
#[tokio::test]
async fn e16_late_renewals_have_no_effect() -> Tested {
    for sandbox in Sandbox::each_kind_of_lease() {
        let mut pair = Pair::at(sandbox).await?;
        // Buffer the leader's renewals, but let traffic from the server through.
        pair.proxy.set(Direction::ToServer, Mode::Hold);
        pair.taken_over(now()).await?;
        let before = pair.proxy.passed(Direction::ToServer);
        pair.proxy.set(Direction::ToServer, Mode::Pass);
        until_delivered(&pair.proxy, before).await?;
        // If a late renewal had shortened the lease to the old leader's TTL, the lease would expire
        // during this wait.
        pair.members[1].listen(TTL * 2).await;
        pair.healed().await?;
        assert_eq!(pair.sandbox.holder().await?, "b");
    }
    Ok(())
}

/// E16, V9: in a vote-based election, a leader's delayed heartbeats are ignored if they arrive after
/// a takeover.
#[tokio::test]
async fn e16_late_heartbeats_do_not_revive_a_term() -> Tested {
    for sandbox in Sandbox::each_with_bus() {
        let (mut members, mut proxies) = (Vec::new(), Vec::new());
        for name in ["a", "b", "c"] {
            let proxy = Proxy::before(sandbox.server()).await?;
            let commands = ["lead x ttl=1000 voters=a,b,c"];
            members.push(Member::start(name, &sandbox.through(&proxy), TTL, &commands)?);
            proxies.push(proxy);
        }
        let (leader, _) = first_of(&mut members, "elected x").await?;
        members.swap(0, leader);
        let proxy = &proxies[leader];
        let cut = now();
        proxy.set(Direction::ToServer, Mode::Hold);
        let (_, elected) = first_of(&mut members[1..], "elected x").await?;
        let took = elected.at.saturating_sub(cut);
        println!("E16 failover by vote after a silent partition, {sandbox}: {took:?}");
        let before = proxy.passed(Direction::ToServer);
        proxy.set(Direction::ToServer, Mode::Pass);
        until_delivered(proxy, before).await?;
        // Wait long enough for any trust window created by the late heartbeats to be renewed or to
        // expire.
        until_one_leads(&mut members, now() + TTL * 2).await?;
        one_at_a_time(&holds(&mut members, "x").await, 2);
    }
    Ok(())
}

/// Waits until the proxy has delivered the buffered bytes to the server.
async fn until_delivered(proxy: &Proxy, before: u64) -> Tested {
    let delivered = async || Ok(proxy.passed(Direction::ToServer) > before);
    until_answer(true, "the late requests arrive", delivered).await
}
