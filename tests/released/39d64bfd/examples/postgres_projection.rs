//! A sharded projection that counts every event exactly once, even as members join and leave.
//!
//! A single transaction applies the events, saves the position and checks the fencing token, so no
//! event is counted twice.
//!
//! Using the event ID alone as the position would miss events. IDs are allocated before commit, so
//! a lower ID can become visible after a higher one, and `where id > $position` would skip it.
//! Instead, this example orders events by transaction ID (`xid`) and only reads below the oldest
//! open transaction, where no new events can appear. The trade-off is that a long write transaction
//! anywhere on the server delays the projection.
//!
//! Transaction IDs survive failover and `pg_upgrade`, but are meaningless in a different cluster.
//! After restoring a dump, set `xid` to 0 in all events and rebuild the projection.
//!
//! `cargo run --example postgres_projection postgres://user:password@host/database`
#![allow(clippy::print_stdout, reason = "examples print their results")]

use std::time::Duration;

use anyhow::{Context as _, ensure};
use coordinator_examples::Scratch;
use coordinator_node::{Node, OwnedShard, RunError, ShardConfig, WorkResult};
use coordinator_postgres::{PostgresBackend, SaveIn};
use sqlx::{Connection as _, PgPool};
use tokio::time::{sleep, timeout};

const SHARDS: u16 = 8;
const BACKLOG: i64 = 4_000;

const SETUP: &str = "\
    create table events (xid xid8 default pg_current_xact_id(), id bigserial, \
        shard integer, account integer, cents bigint, primary key (shard, xid, id)); \
    create table balances (account integer primary key, cents bigint, events bigint); \
    insert into events (shard, account, cents) select n % 8, n % 40, n from generate_series(1, 4000) n";

const DEPOSIT: &str = "insert into events (shard, account, cents) values (0, 0, 100)";

/// Applies the events after a position (formatted as `xid/id`) and returns the new position.
const APPLY: &str = "\
    with batch as ( \
        select * from events where shard = $1 \
        and (xid, id) > (split_part($2, '/', 1)::xid8, split_part($2, '/', 2)::bigint) \
        and xid < pg_snapshot_xmin(pg_current_snapshot()) \
        order by xid, id limit 16), \
    applied as ( \
        insert into balances as b select account, sum(cents), count(*) from batch group by account \
        on conflict (account) do update \
        set cents = b.cents + excluded.cents, events = b.events + excluded.events) \
    select concat(xid, '/', id) from batch order by xid desc, id desc limit 1";

async fn project(node: Node, pool: PgPool) -> Result<(), RunError> {
    let config = ShardConfig::new("balances", SHARDS);
    node.run_shards(config, move |shard| fold(shard, pool.clone()))
        .await
}

/// Projects one shard, for as long as this member owns it.
async fn fold(shard: OwnedShard, pool: PgPool) -> WorkResult {
    while shard.tick(Duration::from_millis(20)).await {
        let mut tx = pool.begin().await?;
        let from: Option<String> = shard.load_in(&mut tx).await?;
        let applied: Option<String> = sqlx::query_scalar(APPLY)
            .bind(i32::from(shard.id().get()))
            .bind(from.as_deref().unwrap_or("0/0"))
            .fetch_optional(&mut *tx)
            .await?;
        if let Some(upto) = applied {
            shard.save_in(&mut tx, upto).await?; // fails if a newer owner has taken over
            tx.commit().await?;
        }
    }
    Ok(())
}

/// Waits until at least `events` events have been applied.
async fn reach(pool: &PgPool, events: i64) -> anyhow::Result<()> {
    while applied(pool).await? < events {
        sleep(Duration::from_millis(10)).await;
    }
    Ok(())
}

async fn applied(pool: &PgPool) -> anyhow::Result<i64> {
    let sum = sqlx::query_scalar("select coalesce(sum(events), 0)::bigint from balances");
    Ok(sum.fetch_one(pool).await?)
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> anyhow::Result<()> {
    let scratch = Scratch::from_args()?;
    let start = async |name: &str| {
        let backend = PostgresBackend::connect(scratch.config()?).await?;
        let node = Node::builder("bank").member(name).backend(backend);
        anyhow::Ok(node.start().await?)
    };
    let (a, b, pool) = (start("a").await?, start("b").await?, scratch.pool());
    sqlx::raw_sql(SETUP).execute(pool).await?;
    // Make two deposits, and leave the first uncommitted while the projection catches up.
    let mut connection = pool.acquire().await?.detach();
    let mut late = connection.begin().await?;
    sqlx::query(DEPOSIT).execute(&mut *late).await?;
    sqlx::query(DEPOSIT).execute(pool).await?;
    let first = tokio::spawn(project(a.clone(), pool.clone()));
    let second = tokio::spawn(project(b.clone(), pool.clone()));
    let limit = Duration::from_secs(30);
    timeout(limit, reach(pool, BACKLOG / 4)).await??;
    a.shutdown().await?; // a finishes its batches, and b resumes from a's checkpoints
    println!(
        "a left after {} events had been applied",
        applied(pool).await?
    );
    timeout(limit, reach(pool, BACKLOG)).await??;
    late.commit().await?;
    let complete = timeout(limit, reach(pool, BACKLOG + 2)).await;
    complete.context("the event that committed late was missed")??;
    b.shutdown().await?;
    first.await??;
    second.await??;
    let wrong = "select count(*) from balances full join \
        (select account, sum(cents) as cents from events group by account) as e using (account) \
        where balances.cents is distinct from e.cents";
    let wrong: i64 = sqlx::query_scalar(wrong).fetch_one(pool).await?;
    ensure!(wrong == 0, "{wrong} balances differ from the events");
    println!("{} events, each counted once", applied(pool).await?);
    scratch.remove().await
}
