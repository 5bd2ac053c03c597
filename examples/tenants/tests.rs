//! Unit tests in memory, and the same service on real stores.

use std::time::Duration;

use anyhow::Result;
use coordinator_harness::fresh_schema;
use coordinator_harness::redis::fresh_space;
use coordinator_memory::MemoryStore;
use coordinator_node::Node;
use tokio::time::timeout;

use crate::broker::Broker;
use crate::deploy::does_everything;
use crate::service::{Database, place_order, serve};

const LIMIT: Duration = Duration::from_secs(120);

/// Starts a replica inside its link, so that pausing the link also freezes the leader's callback.
async fn start(store: &MemoryStore, name: &str, database: &Database) -> Result<Node> {
    let backend = store.connect_durable(name);
    let node = Node::builder("test").member(name).backend(backend).start().await?;
    let (link, serving) = (store.link(name), serve(node.clone(), database.clone()));
    tokio::spawn(async move { link.run(Box::pin(serving)).await });
    Ok(node)
}

#[tokio::test(start_paused = true)]
async fn a_frozen_leader_is_replaced_and_does_not_report_when_it_wakes() -> Result<()> {
    let (store, database) = (MemoryStore::new(), Database::default());
    let mut changes = database.subscribe();
    let a = start(&store, "a", &database).await?;
    timeout(LIMIT, changes.wait_for(|tables| does_everything(tables, a.id()))).await??;
    let b = start(&store, "b", &database).await?;

    store.link("a").pause();
    let frozen_at = database.borrow().reports.len();
    let order = place_order(&b, &database).await?;
    let took_over = changes.wait_for(|it| does_everything(it, b.id()) && it.shipped == [order]);
    let resumed_at = timeout(LIMIT, took_over).await??.reports.len();
    store.link("a").resume();
    timeout(LIMIT, changes.wait_for(|tables| tables.reports.len() > resumed_at + 100)).await??;

    let tables = database.borrow();
    let (before, after) = tables.reports.split_at(frozen_at);
    let old_token = before[0].1;
    assert!(after.iter().all(|(leader, token)| leader == b.id() && *token > old_token));
    assert_eq!(tables.shipped, [order]);
    Ok(())
}

async fn run(url: &str, parameters: &str, broker: Option<Broker>) -> Result<()> {
    let separator = if url.contains('?') { '&' } else { '?' };
    timeout(LIMIT, crate::run(&format!("{url}{separator}{parameters}"), broker)).await?
}

#[tokio::test(start_paused = true)]
async fn a_deploy_loses_nothing_in_memory() -> Result<()> {
    run("memory:", "durable=true", None).await
}

#[tokio::test]
async fn a_deploy_loses_nothing_on_postgres() -> Result<()> {
    let Some(schema) = fresh_schema() else { return Ok(()) };
    let parameters = format!("schema={}&trust_empty_store=true&durable=true", schema.name());
    run(schema.url(), &parameters, None).await
}

#[tokio::test]
async fn a_deploy_loses_nothing_on_redis() -> Result<()> {
    let Some(space) = fresh_space() else { return Ok(()) };
    let parameters = format!("namespace={}&trust_empty_store=true&durable=true", space.name());
    run(space.url(), &parameters, None).await
}

/// The store's own bus isn't durable, so the last order can only arrive through the broker.
#[tokio::test]
async fn a_deploy_loses_nothing_on_postgres_with_a_custom_broker() -> Result<()> {
    let Some(schema) = fresh_schema() else { return Ok(()) };
    let parameters = format!("schema={}&trust_empty_store=true", schema.name());
    run(schema.url(), &parameters, Some(Broker::default())).await
}
