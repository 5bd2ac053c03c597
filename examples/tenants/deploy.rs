//! Replaces the service's replicas one by one, and checks that no work is lost or repeated.

use anyhow::{Context, Result, ensure};
use coordinator_node::{Backend, MemberId, Node, RunError};
use tokio::task::JoinHandle;

use crate::service::{Database, TENANTS, Tables, place_order, serve};

struct Replica {
    node: Node,
    serving: JoinHandle<Result<(), RunError>>,
}

impl Replica {
    fn new(node: Node, database: &Database) -> Self {
        Self { serving: tokio::spawn(serve(node.clone(), database.clone())), node }
    }

    async fn stop(self) -> Result<()> {
        self.node.shutdown().await?;
        Ok(self.serving.await??)
    }
}

/// Returns whether `member` wrote the latest report, and polled every tenant's latest page.
pub(crate) fn does_everything(tables: &Tables, member: &MemberId) -> bool {
    let polls = |tenant| tables.pages.get(tenant)?.last().filter(|(owner, _)| owner == member);
    tables.reports.last().is_some_and(|(leader, _)| leader == member)
        && TENANTS.into_iter().all(|tenant| polls(tenant).is_some())
}

/// Each call of `connect` opens a replica's backend.
pub(crate) async fn deploy(group: &str, connect: impl AsyncFn() -> Result<Backend>) -> Result<()> {
    let start = async || anyhow::Ok(Node::builder(group).backend(connect().await?).start().await?);
    let database = Database::default();
    let mut changes = database.subscribe();

    let first = Replica::new(start().await?, &database);
    changes.wait_for(|tables| does_everything(tables, first.node.id())).await?;
    let second = Replica::new(start().await?, &database);
    for _ in 0..3 {
        tokio::try_join!(
            place_order(&first.node, &database),
            place_order(&second.node, &database)
        )?;
    }
    first.stop().await?;
    changes.wait_for(|tables| does_everything(tables, second.node.id())).await?;
    second.stop().await?;

    // No replica is consuming, so only a durable bus can deliver this order.
    let node = start().await?;
    let last = place_order(&node, &database).await?;
    let third = Replica::new(node, &database);
    changes
        .wait_for(|it| it.shipped.contains(&last) && does_everything(it, third.node.id()))
        .await?;
    third.stop().await?;

    check(&database.borrow())
}

fn check(tables: &Tables) -> Result<()> {
    ensure!(tables.shipped.iter().copied().eq(1..=7), "shipped {:?}", tables.shipped);
    ensure!(tables.reports.is_sorted_by_key(|(_, token)| token), "reported {:?}", tables.reports);
    for tenant in TENANTS {
        let pages = tables.pages.get(tenant).context("a tenant was never polled")?;
        let is_complete = pages.iter().zip(0..).all(|((_, page), expected)| *page == expected);
        ensure!(is_complete, "polled {pages:?} for {tenant}");
    }
    Ok(())
}
