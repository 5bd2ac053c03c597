//! A sharded projection that applies each account's events exactly once and in order, even as
//! members join and leave.
//!
//! A single transaction applies the events, saves the position and checks the fencing token, so no
//! event is applied twice. IDs are drawn before their rows commit, so `where id > $position` alone
//! would skip an event that commits late. `batches` only provides IDs that are safe to read.
//!
//! `docs/tables.md` explains the pattern, and adds handling for an event that can't be applied.
//!
//! `cargo run --example postgres_projection postgres://user:password@host/database`
#![allow(clippy::print_stdout, reason = "examples print their results")]

use std::time::Duration;

use anyhow::{Context as _, ensure};
use coordinator_examples::Scratch;
use coordinator_node::{Node, OwnedShard, ShardConfig, WorkResult};
use coordinator_postgres::{EventTable, PostgresBackend};
use sqlx::{Connection as _, PgPool};
use tokio::time::{sleep, timeout};

const BACKLOG: i64 = 4_000;

const SETUP: &str = "\
    create table events (id bigserial primary key, account integer, version integer); \
    create table histories (account integer primary key, versions integer[]); \
    insert into events (account, version) select n % 40, n / 40 from generate_series(0, 3999) n";

const INSERT: &str = "insert into events (account, version) values ($1, $2)";

const READ: &str = "select account, version from events where id = $1";
const APPEND: &str = "insert into histories as h values ($1, array[$2]) \
    on conflict (account) do update set versions = h.versions || excluded.versions";

/// Counts the accounts with a version that is missing, repeated or out of order.
const COUNT_WRONG: &str = "select count(*) from histories full join \
    (select account, array_agg(version order by version) as expected from events group by account) \
    as e using (account) where versions is distinct from expected";

/// Projects one shard, for as long as this member owns it.
async fn project(shard: OwnedShard, events: EventTable, pool: PgPool) -> WorkResult {
    let mut batches = shard.batches(&events, "account")?;
    while let Some(batch) = batches.next().await? {
        let mut tx = pool.begin().await?;
        let claimed = batch.claim_in(&mut tx).await?; // fails if a newer owner has taken over
        for id in claimed.ids() {
            let event = sqlx::query_as(READ).bind(id).fetch_one(&mut *tx);
            let (account, version): (i32, i32) = event.await?;
            sqlx::query(APPEND).bind(account).bind(version).execute(&mut *tx).await?;
        }
        claimed.save_in(&mut tx).await?;
        tx.commit().await?;
    }
    Ok(())
}

/// Waits until at least `events` events have been applied.
async fn wait_until_applied(pool: &PgPool, events: i64) -> anyhow::Result<()> {
    let applied = "select coalesce(sum(cardinality(versions)), 0) from histories";
    let poll = async {
        while sqlx::query_scalar::<_, i64>(applied).fetch_one(pool).await? < events {
            sleep(Duration::from_millis(10)).await;
        }
        Ok(())
    };
    timeout(Duration::from_secs(30), poll).await.context("an event was skipped")?
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> anyhow::Result<()> {
    let scratch = Scratch::from_args()?;
    let pool = scratch.pool();
    let connect = async || anyhow::Ok(PostgresBackend::connect(scratch.config()?).await?);
    let start = async |name: &str, backend: PostgresBackend| {
        let events = backend.event_table("events", "id");
        let node = Node::builder("bank").member(name).backend(backend).start().await?;
        let sharding = node.sharding(ShardConfig::new("histories", 8));
        let pool = pool.clone();
        let task = tokio::spawn(sharding.run(move |shard| project(shard, events, pool)));
        anyhow::Ok((node, task))
    };

    let backend = connect().await?; // creates the schema
    sqlx::raw_sql(SETUP).execute(pool).await?;
    let (a, a_worker) = start("a", backend).await?;
    let (b, b_worker) = start("b", connect().await?).await?;
    wait_until_applied(pool, BACKLOG / 4).await?;
    a.shutdown().await?; // a finishes its batches, and b resumes from a's checkpoints
    wait_until_applied(pool, BACKLOG).await?;

    // A slow transaction draws the lowest new ID. It also starts before account 0's version 100 is
    // written, but goes on to write version 101.
    let mut connection = pool.acquire().await?.detach();
    let mut slow = connection.begin().await?;
    sqlx::query(INSERT).bind(8).bind(100).execute(&mut *slow).await?;
    sqlx::query(INSERT).bind(0).bind(100).execute(pool).await?;
    sqlx::query(INSERT).bind(0).bind(101).execute(&mut *slow).await?;
    sleep(Duration::from_millis(300)).await;
    slow.commit().await?;

    wait_until_applied(pool, BACKLOG + 3).await?;
    b.shutdown().await?;
    a_worker.await??;
    b_worker.await??;
    let wrong: i64 = sqlx::query_scalar(COUNT_WRONG).fetch_one(pool).await?;
    ensure!(wrong == 0, "{wrong} histories differ from the events");
    println!("{} events, each applied once and in order", BACKLOG + 3);
    scratch.remove().await
}
