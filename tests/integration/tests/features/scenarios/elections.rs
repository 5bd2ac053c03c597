//! Elections, failover and requests to the leader.

use std::thread;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use coordinator_node::{ElectionConfig, Key, Node, Quorum, RunError};
use tokio::runtime::Builder;
use tokio::sync::oneshot;
use tokio::time::timeout;

use super::shards::serve;
use crate::fleet::{Fleet, stop};
use crate::ledger::Ledger;
use crate::servers::Store;

const NAME: &str = "leader";

/// Operator requests are best effort, so operators repeat them.
const RESEND_INTERVAL: Duration = Duration::from_secs(1);

/// The standby sees the leader, and only takes over after the leader has resigned.
pub(crate) async fn election(fleet: &Fleet) -> Result<()> {
    let (a, b) = fleet.pair().await?;
    let first = a.election(NAME).campaign().await?;
    let (lease, term) = (first.view(), first.term());
    let standby = async {
        let second = b.election(NAME).campaign().await?;
        ensure!(lease.token().is_err(), "there are two leaders");
        Ok(second)
    };
    let resign = async {
        let seen = b.election(NAME).observe().leader().await;
        ensure!(seen.as_ref() == Some(&term), "the standby sees {seen:?}");
        Ok(first.resign().await?)
    };
    let (second, ()) = tokio::try_join!(standby, resign)?;
    ensure!(second.token()? > term.token);
    Ok(())
}

/// A crashed member's leadership and shards move to the survivor, but only after they expire.
pub(crate) async fn failover(fleet: &Fleet) -> Result<()> {
    let (builder, ledger) = (fleet.builder("a"), fleet.ledger.clone());
    let (crash, crashed) = oneshot::channel::<()>();
    let (report, stopped) = oneshot::channel();
    // Dropping its runtime stops the node without letting it release anything.
    let victim = move || {
        Builder::new_current_thread().enable_all().build()?.block_on(async {
            let a = builder.start().await?;
            let work = async { tokio::try_join!(lead(&a, &ledger, NAME), serve(&a, &ledger)) };
            tokio::select! {
                result = work => drop(result?),
                _ = crashed => {}
            }
            anyhow::Ok(())
        })
    };
    thread::spawn(move || report.send(victim()));
    let survivor = async {
        fleet.ledger.until_held(3, &["a"]).await?;
        let b = fleet.start(fleet.builder("b")).await?;
        fleet.spawn(lead(&b, &fleet.ledger, NAME));
        fleet.spawn(serve(&b, &fleet.ledger));
        fleet.ledger.until_held(3, &["a", "b"]).await?;
        drop(crash);
        fleet.ledger.until_held(3, &["b"]).await
    };
    tokio::try_join!(survivor, async { stopped.await? }).map(drop)
}

/// Both the standby and the leader can request a transfer.
pub(crate) async fn transfer(fleet: &Fleet) -> Result<()> {
    let (a, b) = leader_and_standby(fleet).await?;
    for successor in [b.id(), a.id()] {
        b.election(NAME).transfer_to(successor).await?;
        fleet.ledger.until_held(1, &[successor.as_str()]).await?;
    }
    Ok(())
}

/// The standby takes over when an operator asks the leader to resign.
pub(crate) async fn resign(fleet: &Fleet) -> Result<()> {
    let (a, _b) = leader_and_standby(fleet).await?;
    let operator = fleet.builder("operator").operator().await?;
    let key = Key::scoped(operator.group(), "election", NAME);
    repeat_until_standby_leads(fleet, async || {
        if let Some(leader) = operator.leader_of(NAME).await?.filter(|it| it.id == *a.id()) {
            operator.ask_to_resign(key.clone(), leader.token).await?;
        }
        Ok(())
    })
    .await
}

/// Only the member that an operator asks to drain shuts down.
pub(crate) async fn drain(fleet: &Fleet) -> Result<()> {
    let (a, b) = leader_and_standby(fleet).await?;
    let operator = fleet.builder("operator").operator().await?;
    let leader = a.members().current().into_iter().find(|it| it.id == *a.id());
    let instance = leader.context("the leader is not a member")?.instance;
    repeat_until_standby_leads(fleet, async || Ok(operator.ask_to_drain(instance).await?)).await?;
    ensure!(a.health().draining && !b.health().draining);
    Ok(())
}

/// Three voters elect one leader, and the remaining two replace it.
pub(crate) async fn votes(fleet: &Fleet) -> Result<()> {
    let mut config = ElectionConfig::new(NAME).by_vote(Quorum::fixed(["a", "b", "c"]));
    if fleet.store == Store::PgBouncer {
        // Subscribers poll, which can delay a message by a second.
        config = config.ttl(Duration::from_secs(8));
    }
    let ((a, b), c) = tokio::try_join!(fleet.pair(), fleet.start(fleet.builder("c")))?;
    let voters = [a, b, c];
    for voter in &voters {
        fleet.spawn(lead(voter, &fleet.ledger, config.clone()));
    }
    let first = fleet.ledger.until(|owners| !owners.is_empty()).await?;
    let leader = voters.iter().find(|it| *it.id() == first[NAME]);
    stop(leader.context("the leader is not a voter")?).await?;
    fleet.ledger.until(|owners| !owners.is_empty() && *owners != first).await.map(drop)
}

/// Starts the leader `a` and the standby `b`.
async fn leader_and_standby(fleet: &Fleet) -> Result<(Node, Node)> {
    let start = |name| fleet.start(fleet.builder(name).drain_on_request());
    let (a, b) = tokio::try_join!(start("a"), start("b"))?;
    fleet.spawn(lead(&a, &fleet.ledger, NAME));
    fleet.ledger.until_held(1, &["a"]).await?;
    fleet.spawn(lead(&b, &fleet.ledger, NAME));
    Ok((a, b))
}

async fn repeat_until_standby_leads(
    fleet: &Fleet,
    request: impl AsyncFn() -> Result<()>,
) -> Result<()> {
    loop {
        request().await?;
        if let Ok(owners) = timeout(RESEND_INTERVAL, fleet.ledger.until_held(1, &["b"])).await {
            return owners.map(drop);
        }
    }
}

/// Campaigns until the node shuts down, and records each term in the ledger.
fn lead<C: Into<ElectionConfig>>(
    node: &Node,
    ledger: &Ledger,
    config: C,
) -> impl Future<Output = Result<(), RunError>> + use<C> {
    let (member, ledger) = (node.id().clone(), ledger.clone());
    node.election(config).run_cloned(|term| async move {
        ledger.work(member, term.view(), vec![NAME.to_owned()]).await
    })
}
