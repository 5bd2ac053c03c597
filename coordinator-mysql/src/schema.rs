//! The tables. Names are binary strings, so collations don't apply. Times are Unix microseconds.

use std::sync::Arc;

use coordinator_backend_kit::StoreError;
use tracing::warn;

use crate::error::StoreResult;
use crate::pool::Pool;
use crate::statement::Statement;

/// Stored in the identity row. Bump it only to lock out older releases.
pub(crate) const VERSION: u64 = 1;

const TABLES: [&str; 5] = [
    // All store IDs that refer to these tables. The rows never change, so reading
    // one in a `SERIALIZABLE` transaction blocks nothing.
    "alias (store BIGINT NOT NULL PRIMARY KEY)",
    // A lease's fence in `number`, with the generation that wrote it in `reports`, or a group's two
    // versions. A keyspace's row never changes, and only shows that it has an assignment.
    "counter (
        id BINARY(16) NOT NULL PRIMARY KEY,
        number BIGINT NOT NULL DEFAULT 0,
        reports BIGINT NOT NULL DEFAULT 0)",
    // A single row. See the `identity` module.
    "identity (
        id TINYINT NOT NULL PRIMARY KEY,
        version BIGINT NOT NULL,
        store BIGINT NOT NULL,
        generation BIGINT NOT NULL,
        server BIGINT NOT NULL,
        boot BIGINT NOT NULL,
        tables_created BIGINT NOT NULL,
        max_ttl BIGINT NOT NULL,
        quarantine_ends BIGINT NOT NULL,
        intact_since BIGINT NOT NULL,
        high_water BIGINT NOT NULL DEFAULT 0)",
    // One row per published batch. See the `messages` module.
    "message (
        id BIGINT NOT NULL PRIMARY KEY,
        published BIGINT NOT NULL,
        topics BIGINT NOT NULL,
        size BIGINT NOT NULL,
        frames MEDIUMBLOB NOT NULL)",
    // One row per lease, member name, assignment and checkpoint. See the `records` module. The
    // `inspection` module describes the two rows of kind `store`.
    "record (
        id BINARY(16) NOT NULL PRIMARY KEY,
        kind VARBINARY(16) NOT NULL,
        scope VARBINARY(4096) NOT NULL,
        name VARBINARY(4096) NOT NULL,
        revision BIGINT NOT NULL,
        generation BIGINT NOT NULL DEFAULT 0,
        held_until BIGINT NOT NULL DEFAULT 0,
        announced BIGINT NOT NULL DEFAULT 0,
        body LONGBLOB,
        KEY by_scope (kind, scope(700)))",
];

pub(crate) fn table_names(prefix: &str) -> Vec<String> {
    TABLES
        .iter()
        .filter_map(|definition| definition.split_once(' '))
        .map(|(name, _)| format!("{prefix}_{name}"))
        .collect()
}

/// Fails if the database belongs to a migration tool that drops the tables it doesn't know.
/// `coordinator migrate` only gets a warning.
pub(crate) async fn check_migration_tools(pool: &Arc<Pool>) -> StoreResult<()> {
    let select = Statement::new(
        "SELECT table_name FROM information_schema.tables WHERE table_schema = DATABASE() \
         AND table_name IN ('alembic_version', '_prisma_migrations', '__drizzle_migrations')",
    );
    let Some(found) = pool.read(select).await?.pop() else {
        return Ok(());
    };
    let risk = format!(
        "the database has the table `{}`, whose migration tool could drop Coordinator's tables; \
         use a separate database, or exclude `{}_*` in that tool",
        found.text(0)?,
        pool.config().prefix,
    );
    if !pool.config().allows_shared_database {
        return Err(StoreError::rejected(format!("{risk} and run `coordinator migrate`")));
    }
    warn!("{risk}");
    Ok(())
}

/// Creates the missing tables. DDL isn't transactional, so each statement is idempotent.
pub(crate) async fn create(pool: &Arc<Pool>) -> StoreResult<()> {
    for table in TABLES {
        let sql = format!(
            "CREATE TABLE IF NOT EXISTS {{p}}_{table} ENGINE = InnoDB ROW_FORMAT = DYNAMIC"
        );
        pool.write(Statement::new(sql)).await?;
    }
    Ok(())
}
