//! Temporary tables for one run.

use anyhow::Context;
use coordinator_node::mysql::{MySqlBackend, MySqlConfig};
use sqlx::{AssertSqlSafe, MySqlPool};

use super::stored_data::{Commits, StoredData};
use crate::on_store::Sandbox;

const LIST_TABLES: &str = "\
    select cast(table_name as char) from information_schema.tables \
    where table_schema = database() and locate(?, table_name) = 1";

/// Coordinator's tables and the demo's own, which share a random prefix.
pub(crate) struct Tables {
    prefix: String,
    mysql: MySqlBackend,
    commits: Commits,
}

impl Sandbox for Tables {
    const STORE: &'static str = "MySQL";
    const KIND: &'static str = "tables with prefix";
    type StoredData = StoredData;

    async fn create(url: &str) -> anyhow::Result<Self> {
        let prefix = format!("coordinator_demo_{:08x}", rand::random::<u32>());
        // A random prefix can't have earlier holders, so it needs no quarantine.
        let config =
            MySqlConfig::from_url(url)?.prefix(&prefix).trust_empty_store(true).migrate(true);
        let commits = Commits::new(url, &prefix)?;
        let mysql = MySqlBackend::connect(config).await?;
        let tables = Self { prefix, mysql, commits };
        if let Err(error) = tables.commits.create().await {
            tables.remove().await?;
            return Err(error).context("cannot create the demo table");
        }
        Ok(tables)
    }

    fn name(&self) -> &str {
        &self.prefix
    }

    fn stored_data(&self) -> StoredData {
        StoredData::new(&self.mysql, self.commits.clone())
    }

    async fn remove(self) -> anyhow::Result<()> {
        // Stop the backend first because it may still write.
        drop(self.mysql);
        drop_tables(&self.commits.pool, &self.prefix)
            .await
            .with_context(|| format!("cannot drop the tables that start with `{}`", self.prefix))
    }
}

async fn drop_tables(pool: &MySqlPool, prefix: &str) -> sqlx::Result<()> {
    let names: Vec<String> = sqlx::query_scalar(LIST_TABLES).bind(prefix).fetch_all(pool).await?;
    let statement = format!("drop table `{}`", names.join("`, `"));
    sqlx::query(AssertSqlSafe(statement)).execute(pool).await?;
    pool.close().await;
    Ok(())
}
