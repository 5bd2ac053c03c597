//! Publishes inside your own transaction, so a message is sent if and only if the transaction
//! commits. The consumer stores its cursor with its data, so it handles each message exactly once.
//!
//! `cargo run --example postgres_outbox postgres://user:password@host/database`
#![allow(clippy::print_stdout, reason = "examples print their results")]

use std::time::Duration;

use anyhow::{Context, bail, ensure};
use coordinator_examples::Scratch;
use coordinator_node::{Bus, Cursor, Incoming, Json, Node, Start, Topic};
use coordinator_postgres::{Outbox, PostgresBackend, Spill};
use serde::{Deserialize, Serialize};
use sqlx::PgPool;
use tokio::time::timeout;

#[derive(Serialize, Deserialize)]
struct OrderPlaced {
    order: i64,
}

const PLACED: Topic<Json<OrderPlaced>> = Topic::new("orders/placed");

const TABLES: [&str; 3] = [
    "create table orders (id bigint primary key)",
    "create table shipments (id bigint primary key, place bigserial)",
    "create table followed (one boolean primary key default true, cursor text)",
];

const SAVE_CURSOR: &str = "insert into followed (cursor) values ($1) \
    on conflict (one) do update set cursor = excluded.cursor";

/// A typical web request handler. The order is published only if the transaction commits.
async fn place_order(pool: &PgPool, outbox: &Outbox, order: i64) -> anyhow::Result<()> {
    let mut tx = pool.begin().await?;
    sqlx::query("insert into orders (id) values ($1)").bind(order).execute(&mut *tx).await?;
    outbox.publish(&mut tx, &PLACED, &Json(OrderPlaced { order })).await?;
    ensure!(order % 3 != 0, "order {order} rolled back: payment failed"); // dropping `tx` rolls back
    tx.commit().await?;
    Ok(())
}

/// Ships published orders, up to order `last_order`. It can be stopped and restarted at any point.
async fn ship(bus: &Bus, pool: &PgPool, last_order: i64) -> anyhow::Result<()> {
    let saved: Option<String> =
        sqlx::query_scalar("select cursor from followed").fetch_optional(pool).await?;
    let start = match saved {
        Some(cursor) => Start::After(cursor.parse::<Cursor>()?),
        None => Start::Oldest,
    };
    println!("consuming from {start:?}");

    let mut placed = bus.subscribe(&PLACED).start(start).await?;
    while let Some(incoming) = placed.next().await {
        let message = match incoming {
            Incoming::Message(message) => message,
            Incoming::Gap(gap) => bail!("fell behind the retention period: {gap:?}"),
            Incoming::Malformed(bad) => bail!("malformed message: {}", bad.error),
        };
        let order = message.payload.0.order;
        let mut tx = pool.begin().await?;
        sqlx::query("insert into shipments (id) values ($1)").bind(order).execute(&mut *tx).await?;
        // A message from a publisher without `durable=true` has no cursor.
        if let Some(cursor) = message.cursor {
            sqlx::query(SAVE_CURSOR).bind(cursor.as_str()).execute(&mut *tx).await?;
        }
        tx.commit().await?;
        println!("shipped order {order}");
        if order >= last_order {
            break;
        }
    }
    Ok(())
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> anyhow::Result<()> {
    let scratch = Scratch::from_args()?;
    let config = scratch.config()?.spill(Spill::Always);
    let backend = PostgresBackend::connect(config).await?;
    let node = Node::builder("shop").backend(backend.clone()).start().await?;
    let outbox = backend
        .outbox("shop", node.id().clone())
        .context("the bus requires `Spill::Always` when connecting through a pooler")?;
    let pool = scratch.pool();
    for statement in TABLES {
        sqlx::query(statement).execute(pool).await?;
    }

    for (orders, last_order) in [(1..=4, 4), (5..=8, 8)] {
        for order in orders {
            if let Err(error) = place_order(pool, &outbox, order).await {
                println!("{error}");
            }
        }
        // The consumer is restarted in each round, but doesn't miss any messages.
        timeout(Duration::from_secs(30), ship(&node.bus(), pool, last_order)).await??;
    }

    let shipped: Vec<i64> =
        sqlx::query_scalar("select id from shipments order by place").fetch_all(pool).await?;
    ensure!(shipped == [1, 2, 4, 5, 7, 8], "shipped: {shipped:?}");
    println!("shipped: {shipped:?}");
    node.shutdown().await?;
    drop((backend, outbox));
    scratch.remove().await
}
