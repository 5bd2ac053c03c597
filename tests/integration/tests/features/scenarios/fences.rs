//! Writes that the store itself fences.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use coordinator_integration::postgres::client;
use coordinator_node::{Lease, LeaseGuard, Lost, Node, mysql, postgres, redis};
use sqlx::{Connection as _, MySqlConnection};

use crate::fleet::Fleet;
use crate::servers::Store;

/// A holder that was paused right after checking its lease.
struct Paused(Lease);

impl LeaseGuard for Paused {
    fn lease(&self) -> Result<&Lease, Lost> {
        Ok(&self.0)
    }
}

/// The store accepts the current holder's write, and refuses the previous holder's.
pub(crate) async fn fenced_writes(fleet: &Fleet) -> Result<()> {
    let (a, b) = fleet.pair().await?;
    let first = a.lock("account").acquire().await?;
    let paused = Paused(first.lease()?.clone());
    write(fleet, &a, &paused).await?;
    first.release().await?;
    let second = b.lock("account").acquire().await?;
    write(fleet, &b, &second).await?;
    let error = write(fleet, &a, &paused).await.err().context("a stale write was accepted")?;
    ensure!(
        matches!(error.downcast_ref(), Some(postgres::FenceError::Refused { .. }))
            || matches!(error.downcast_ref(), Some(mysql::FenceError::Refused { .. }))
            || matches!(error.downcast_ref(), Some(redis::FenceError::Refused { .. })),
        "the stale write failed for another reason: {error:#}"
    );
    Ok(())
}

async fn write(fleet: &Fleet, node: &Node, held: &impl LeaseGuard) -> Result<()> {
    match fleet.store {
        Store::Postgres | Store::PgBouncer => {
            let mut client = client(&fleet.server.url).await;
            let mut transaction = client.transaction().await?;
            postgres::Fence::fence(held, &mut transaction).await?;
            Ok(transaction.commit().await?)
        }
        Store::MySql => {
            let mut connection = MySqlConnection::connect(&fleet.server.url).await?;
            let mut transaction = connection.begin().await?;
            mysql::Fence::fence(held, &mut transaction).await?;
            Ok(transaction.commit().await?)
        }
        Store::Redis | Store::Sentinel | Store::Cluster => write_to_redis(node, held).await,
        // These have no API for fenced writes, so the only mistake that compiles is to use another
        // store's.
        Store::Sqlite | Store::Kubernetes | Store::Memory => {
            let other = Fleet::new(Store::Redis, Duration::ZERO, None).await?;
            write_to_redis(&other.start(other.builder("a")).await?, held).await
        }
    }
}

async fn write_to_redis(node: &Node, held: &impl LeaseGuard) -> Result<()> {
    let redis = node.redis().context("the node is not on Redis")?;
    let key = format!("{}:balance", redis.hash_tag(&held.lease()?.key));
    redis.fenced(held).set(key, "0").apply().await?;
    Ok(())
}
