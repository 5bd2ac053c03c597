//! A log of applied events, written by fenced transactions.

use sqlx::Row as _;

use super::super::effects::Effects;
use super::sandbox::query;
use super::{Sandbox, Tested};

const SHARDS: u32 = 6;
const PER_SHARD: u32 = 900;

pub(crate) struct Projection {
    url: String,
    table: String,
}

impl Effects for Projection {
    const EVENTS: u64 = (SHARDS * PER_SHARD) as u64;

    /// The application bypasses the proxy, so its late writes still reach the database.
    fn command(sandbox: &Sandbox, _url: &str) -> String {
        let (prefix, pool) = (sandbox.name(), sandbox.server());
        format!("project-mysql k {SHARDS} by={prefix}_step pool={pool} drain=1000")
    }

    async fn set_up(sandbox: &Sandbox) -> Tested<Self> {
        let (prefix, url) = (sandbox.name(), sandbox.server().to_owned());
        let table = format!("{prefix}_effect");
        let sql = format!(
            "CREATE TABLE {table} (id SERIAL, shard INT UNSIGNED, event INT UNSIGNED);
             CREATE FUNCTION {prefix}_step(shard INT, done BIGINT) RETURNS BIGINT BEGIN
                 IF done >= {PER_SHARD} THEN RETURN done; END IF;
                 INSERT INTO {table} VALUES (NULL, shard, done);
                 RETURN done + 1;
             END"
        );
        query(&url, &sql).await?;
        Ok(Self { url, table })
    }

    async fn count(&self) -> Tested<u64> {
        let rows = query(&self.url, &format!("SELECT COUNT(*) FROM {}", self.table)).await?;
        Ok(rows[0].get::<i64, _>(0).try_into()?)
    }

    async fn progress(&self) -> Tested<String> {
        Ok(format!("{} done", self.count().await?))
    }

    async fn assert_exact(&self) -> Tested {
        for shard in 0..SHARDS {
            let sql = format!("SELECT event FROM {} WHERE shard = {shard} ORDER BY id", self.table);
            let events: Vec<u32> =
                query(&self.url, &sql).await?.iter().map(|row| row.get(0)).collect();
            assert_eq!(events, (0..PER_SHARD).collect::<Vec<_>>(), "shard {shard}");
        }
        Ok(())
    }
}
