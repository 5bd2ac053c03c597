//! Looks up what a shard's loop reads, to compare it with the keyspace's recorded source (C10).

use std::sync::Arc;
use std::time::Duration;

use coordinator_core::{ErrorKind, with_causes};
use tokio::time::sleep;

use super::BatchConfig;
use super::poller::Poller;
use crate::pool::Pool;
use crate::query::{PortableParam, Row};
use crate::store_error::StoreError;

/// A domain has the category of its base type.
const IDENTIFY: &str = "select seen.id_sequence::oid::bigint, n.nspname::text, c.relname::text, \
        (select t.typcategory::text from pg_catalog.pg_attribute as a \
            join pg_catalog.pg_type as t on t.oid = a.atttypid \
            where a.attrelid = c.oid and a.attname = $3::text and not a.attisdropped) \
    from {schema}.id_sequence($1, $2) as seen (id_sequence) \
    left join pg_catalog.pg_class as c on c.oid = pg_catalog.to_regclass($1) \
    left join pg_catalog.pg_namespace as n on n.oid = c.relnamespace";
/// Lists a table's columns that have a sequence, by default or as an identity. This only reads the
/// catalogs, so it needs no privilege on the table or its schema.
const SEQUENCES: &str = "select a.attname::text, s.seqrelid::bigint from pg_catalog.pg_class as c \
    join pg_catalog.pg_namespace as n on n.oid = c.relnamespace \
    join pg_catalog.pg_attribute as a on a.attrelid = c.oid and not a.attisdropped \
    join pg_catalog.pg_sequence as s on s.seqrelid in ( \
        select d.refobjid from pg_catalog.pg_attrdef as def \
            join pg_catalog.pg_depend as d on d.objid = def.oid \
                and d.classid = 'pg_catalog.pg_attrdef'::regclass \
                and d.refclassid = 'pg_catalog.pg_class'::regclass \
            where def.adrelid = c.oid and def.adnum = a.attnum \
        union all select d.objid from pg_catalog.pg_depend as d \
            where d.classid = 'pg_catalog.pg_class'::regclass and d.refclassid = d.classid \
                and d.refobjid = c.oid and d.refobjsubid = a.attnum and d.deptype = 'i') \
    where n.nspname = $1::text and c.relname = $2::text and c.relkind in ('r', 'p')";
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// The table that a loop reads, as the server names it.
#[derive(Debug, Clone)]
pub struct TableIdentity {
    /// The table's schema.
    pub schema: String,
    /// The table's name in that schema.
    pub name: String,
    /// The ID column.
    pub column: String,
    /// `None` if there is no key, or no such column.
    pub partitioning: Option<Partitioning>,
    /// The OID of the ID column's sequence.
    pub(super) sequence: i64,
}

/// What decides a row's shard.
#[derive(Debug, Clone)]
pub enum Partitioning {
    /// A column whose value is the hash.
    IntegerKey(String),
    /// A text or UUID column, whose text is hashed.
    TextKey(String),
    /// SQL that returns the hash.
    Expression(String),
}

pub(super) async fn identify(
    poller: &Poller,
    config: &BatchConfig,
) -> Result<TableIdentity, StoreError> {
    let Poller { pool, table, column, .. } = poller;
    let key = config.key.clone().unwrap_or_default();
    loop {
        // While the table is locked, only the shared poll waits for it, and logs that.
        poller.wait_for(|state| (!state.consumers.names.is_empty()).then_some(())).await?;
        let rows = rows(pool, IDENTIFY, &[table, column, &key]).await?;
        // The names are null if the table was renamed during the statement.
        let Some(row) = rows.first() else { continue };
        let (Some(schema), Some(name)) = (row.try_get(1)?, row.try_get(2)?) else { continue };
        let partitioning = match row.try_get::<Option<String>>(3)?.as_deref() {
            Some("N") => Some(Partitioning::IntegerKey(key)),
            Some("S" | "U") => Some(Partitioning::TextKey(key)),
            _ => config.expression.as_ref().map(|sql| Partitioning::Expression(sql.trim().into())),
        };
        let sequence = row.try_get(0)?;
        return Ok(TableIdentity { schema, name, column: column.clone(), partitioning, sequence });
    }
}

/// Returns whether a table exists, and draws its IDs from another sequence than `sequence`. If its ID
/// column has been renamed, any of its columns may be that one.
pub(super) async fn has_other_sequence(
    pool: Arc<Pool>,
    [schema, name, column]: [String; 3],
    sequence: i64,
) -> Result<bool, String> {
    let read = async {
        let mut found: Vec<(String, i64)> = Vec::new();
        for row in rows(&pool, SEQUENCES, &[&schema, &name]).await? {
            found.push((row.try_get(0)?, row.try_get(1)?));
        }
        Ok::<_, StoreError>(found)
    };
    let mut found = read.await.map_err(|error| with_causes(&error))?;
    if found.iter().any(|(it, _)| *it == column) {
        found.retain(|(it, _)| *it == column);
    }
    Ok(!found.is_empty() && found.iter().all(|(_, it)| *it != sequence))
}

/// Retries through an outage, which the table's poller logs.
async fn rows(
    pool: &Pool,
    statement: &str,
    params: &[&dyn PortableParam],
) -> Result<Vec<Row>, StoreError> {
    loop {
        match pool.rows(statement, params).await {
            Err(error) if error.kind() != ErrorKind::Rejected => sleep(RETRY_DELAY).await,
            outcome => return outcome,
        }
    }
}
