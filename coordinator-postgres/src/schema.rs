//! Embedded schema migrations, tracked in the `history` table.
//!
//! Functions are edited in `sql/current`, and `cargo xtask sql` generates the next migration from
//! them. `sql/README.md` describes the workflow.
//!
//! # Writing a migration
//!
//! The first upgraded process migrates the schema while older ones keep running. To keep this safe,
//! follow these rules:
//!
//! - Never edit a released migration, including `sql/memory.sql`.
//! - Only make additive changes, such as new tables, columns with defaults, functions and
//!   notifications. Don't rename, drop or repurpose anything that a running release may use.
//! - To change a function's arguments or result columns, give it a new name. The same goes for
//!   result types.
//! - Don't name a new column after a variable in any function, because PL/pgSQL rejects ambiguous
//!   references.
//! - List columns explicitly in statements.
//! - Set a short `lock_timeout` before altering a table, because all other statements queue behind
//!   the `ALTER TABLE`.
//! - Keep writing the old packet format until every member can read the new one. Older releases
//!   report unknown versions as `Malformed` and count them in `coordinator_bus_malformed_total`.
//!
//! Schema version 1 clients can still run alongside this build. That support consists of the
//! functions in `sql/current/compatibility.sql`, their callers, and the `Leases` setting.

mod steps;

use std::time::Duration;

use tokio::time::sleep;
use tokio_postgres::error::SqlState;
use tokio_postgres::types::Type;
use tracing::{debug, info, warn};

use crate::config::{Leases, PostgresConfig};
use crate::error::{ConnectError, server_message};
use crate::names::Schema;
use crate::session::Client;
use crate::store_error::ErrorWithAdvice;
use steps::STEPS;
pub(crate) use steps::VERSION;

/// How many times to attempt a migration that hits a lock timeout, and the delay between attempts.
const MAX_ATTEMPTS: u32 = 30;
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// A migration's version and its files, in order.
type Step = (i32, &'static [&'static str]);

/// Infers the version from the schema's functions. Used when `history` is empty, such as after a
/// schema-only restore or a `truncate`.
const VERSION_BY_FUNCTIONS: &str = "select coalesce(max(case p.proname \
        when 'row_acquire' then 1 when 'acquire_leases' then 2 \
        else pg_catalog.substring(p.proname, '^schema_version_([0-9]{1,4})$')::integer end), 0) \
    from pg_catalog.pg_proc as p where p.pronamespace = '{schema}'::pg_catalog.regnamespace";

/// Returns SQL that refills an empty `history`, which later migrations and older releases rely on.
fn refill_history(schema: &Schema) -> String {
    schema.sql(&format!(
        "do $coordinator$ begin if pg_catalog.to_regclass('{{schema}}.history') is not null then \
         insert into {{schema}}.history (version, program) \
         select step, 'unknown' from pg_catalog.generate_series(1, ({VERSION_BY_FUNCTIONS})) as step \
         where not exists (select from {{schema}}.history) on conflict (version) do nothing; \
         end if; end $coordinator$"
    ))
}

/// Returns an idempotent SQL script that creates or upgrades the schema. Run it with `psql`, as a
/// role that owns the schema or can create it.
///
/// # Errors
/// Returns [`ConnectError::BadSchema`] or [`ConnectError::BadSetting`] if `config` is invalid.
pub fn migration_sql(config: &PostgresConfig) -> Result<String, ConnectError> {
    let config = &config.clone().checked()?;
    let schema = Schema::new(&config.schema)?;

    let is_pooled = false;
    let mut steps = Vec::new();
    for step in STEPS {
        let (version, _) = *step;
        let missing = if version == 1 {
            "pg_catalog.to_regclass('{schema}.history') is null".to_owned()
        } else {
            format!("not exists (select from {{schema}}.history where version = {version})")
        };
        let missing = schema.sql(&missing);
        let recorded = record_version(&schema, version);
        let statements = statements(&schema, config, step, is_pooled);
        steps.push(format!(
            "do $coordinator$ begin if {missing} then execute $step$\n{statements}\n{recorded};\n\
             $step$; end if; end $coordinator$;\n"
        ));
    }
    let steps = steps.concat();

    // `create schema if not exists` requires `CREATE` on the database, even for the schema's owner.
    let create = schema.sql(
        "do $coordinator$ begin if pg_catalog.to_regnamespace('{schema}') is null then create schema {schema}; end if; end $coordinator$",
    );
    let refilled = refill_history(&schema);
    Ok(format!("begin;\n{create};\n{refilled};\n{steps}commit;\n"))
}

fn statements(schema: &Schema, config: &PostgresConfig, step: &Step, is_pooled: bool) -> String {
    let (_, files) = step;
    schema
        .sql(&files.join("\n"))
        .replace("{max_ttl}", &config.max_ttl.as_millis().to_string())
        .replace("{leases}", config.leases.as_str())
        .replace("{trusted}", &config.trusts_empty().to_string())
        .replace("{known_new}", &known_new(schema, config, is_pooled))
}

/// Returns a SQL condition that distinguishes a new schema from one that was dropped while in use
/// (I5). It tests the fleet lock, which listeners keep holding after a drop. Behind a pooler there
/// are no listeners to detect.
fn known_new(schema: &Schema, config: &PostgresConfig, is_pooled: bool) -> String {
    if config.trusts_empty() {
        "true".to_owned()
    } else if is_pooled || config.quarantine_new_schema || config.leases == Leases::Row {
        "false".to_owned()
    } else {
        format!("pg_catalog.pg_try_advisory_xact_lock({})", schema.fleet_lock())
    }
}

fn record_version(schema: &Schema, version: i32) -> String {
    let program = concat!(env!("CARGO_PKG_NAME"), " ", env!("CARGO_PKG_VERSION"));
    schema.sql(&format!(
        "insert into {{schema}}.history (version, program) values ({version}, '{program}')"
    ))
}

/// Migrates the schema if it is older than this build. Safe to run from many processes
/// concurrently. Returns the resulting version.
pub(crate) async fn prepare(
    client: &Client,
    schema: &Schema,
    config: &PostgresConfig,
    is_pooled: bool,
) -> Result<i32, ConnectError> {
    let recorded = recorded_version(client, schema).await?;
    let found = version_or_inferred(client, schema, recorded).await?;
    // Once our own tables are there, only the name shows that the schema is shared.
    let is_shared =
        schema.as_str() == "public" || (found == 0 && has_tables(client, schema).await?);
    if is_shared && !config.is_inspector {
        warn!(
            "Coordinator keeps its tables in `{}`, which looks like your application's schema, so \
             a migration tool such as Prisma may drop them; to use a separate one, stop every \
             process and append `&schema=coordinator` to the URL",
            schema.as_str()
        );
    }

    if found > 0 && config.is_read_only {
        return Ok(found);
    }
    let oldest_accepted = if config.accepts_version_3 { 3 } else { VERSION };
    if found >= oldest_accepted {
        // This build doesn't need the history, so start even if the role can't write to it.
        if recorded == Some(0)
            && let Err(error) = client.batch_execute(&refill_history(schema)).await
        {
            debug!(error = server_message(&error), "cannot rebuild the migration history");
        }
        return Ok(found);
    }

    let not_migrated =
        || ConnectError::NotMigrated { schema: schema.as_str().to_owned(), found, needed: VERSION };
    if !config.migrate {
        return Err(not_migrated());
    }
    let mut attempts = 0;
    let migrated = loop {
        let migrated = try_to_migrate(client, schema, config, is_pooled).await;
        attempts += 1;
        if !migrated.as_ref().is_err_and(is_lock_timeout) || attempts >= MAX_ATTEMPTS {
            break migrated;
        }
        debug!("migration timed out waiting for a lock; retrying");
        sleep(RETRY_DELAY).await;
    };
    migrated.map(|()| VERSION).map_err(|error| match error {
        // Only the owner can alter an existing schema, so suggesting a grant would be misleading.
        ConnectError::NoRights { .. } if found > 0 => not_migrated(),
        error => error,
    })
}

/// Returns whether the migration failed with a lock timeout.
fn is_lock_timeout(error: &ConnectError) -> bool {
    let ConnectError::Failed { source, .. } = error else {
        return false;
    };
    source
        .downcast_ref::<ErrorWithAdvice>()
        .is_some_and(|ErrorWithAdvice(error)| error.code() == Some(&SqlState::LOCK_NOT_AVAILABLE))
}

async fn try_to_migrate(
    client: &Client,
    schema: &Schema,
    config: &PostgresConfig,
    is_pooled: bool,
) -> Result<(), ConnectError> {
    let migrated = migrate(client, schema, config, is_pooled).await;
    let end = if migrated.is_ok() { "commit" } else { "rollback" };
    let ended = client.batch_execute(end).await;
    migrated?;
    ended.map_err(|error| ConnectError::failed("commit the migration", error))
}

/// Begins a transaction and applies pending migrations. The caller must end the transaction, which
/// releases the advisory lock.
async fn migrate(
    client: &Client,
    schema: &Schema,
    config: &PostgresConfig,
    is_pooled: bool,
) -> Result<(), ConnectError> {
    let failed = |error| ConnectError::failed("migrate the schema", error);
    let key = schema.advisory_key("migration", "");
    // Pgpool-II would also send a lone `begin` to a standby (P30).
    let begin = format!(
        "begin isolation level read committed; select pg_catalog.pg_advisory_xact_lock({key})"
    );
    client.batch_execute(&begin).await.map_err(failed)?;

    let found = version(client, schema).await?;
    if found == 0 && !exists(client, schema).await? {
        let create = schema.sql("create schema {schema}");
        client.batch_execute(&create).await.map_err(failed)?;
    }
    if found > 0 {
        reject_partial_restore(client, schema, found).await?;
        client
            .batch_execute(&refill_history(schema))
            .await
            .map_err(|error| migration_error(schema, error))?;
    }

    for step in STEPS.iter().filter(|(version, _)| *version > found) {
        let (version, _) = *step;
        let text = statements(schema, config, step, is_pooled);
        client.batch_execute(&text).await.map_err(|error| migration_error(schema, error))?;
        client
            .batch_execute(&record_version(schema, version))
            .await
            .map_err(|error| migration_error(schema, error))?;
        info!(schema = schema.as_str(), version, "schema migrated");
    }
    Ok(())
}

/// Fails if an older dump was restored over this schema, leaving objects from later migrations
/// behind.
async fn reject_partial_restore(
    client: &Client,
    schema: &Schema,
    found: i32,
) -> Result<(), ConnectError> {
    let leftover = inferred_version(client, schema).await?;
    if leftover <= found {
        return Ok(());
    }
    let name = schema.as_str();
    let reason = format!(
        "schema `{name}` has data from version {found} but functions from version {leftover}, \
         probably because an older dump was restored over it; run `drop schema {name} cascade`, \
         then restore the dump again"
    );
    Err(ConnectError::Failed { doing: "migrate the schema", source: reason.into() })
}

/// Returns the schema version, or 0 if the schema doesn't exist.
pub(crate) async fn version(client: &Client, schema: &Schema) -> Result<i32, ConnectError> {
    let recorded = recorded_version(client, schema).await?;
    version_or_inferred(client, schema, recorded).await
}

async fn version_or_inferred(
    client: &Client,
    schema: &Schema,
    recorded: Option<i32>,
) -> Result<i32, ConnectError> {
    match recorded {
        None => Ok(0),
        Some(0) => inferred_version(client, schema).await,
        Some(version) => Ok(version),
    }
}

async fn inferred_version(client: &Client, schema: &Schema) -> Result<i32, ConnectError> {
    let statement = schema.sql(VERSION_BY_FUNCTIONS);
    let row = client
        .query_typed_one(&statement, &[])
        .await
        .map_err(|error| ConnectError::failed("read the schema version", error))?;
    Ok(row.get(0))
}

/// Returns the latest version in `history`, 0 if the table is empty, or `None` if the table doesn't
/// exist.
async fn recorded_version(client: &Client, schema: &Schema) -> Result<Option<i32>, ConnectError> {
    // Query the catalog directly. After waiting for a lock, `to_regclass` could return a stale
    // cached result.
    let query = "select exists (select from pg_catalog.pg_class as class \
        join pg_catalog.pg_namespace as space on space.oid = class.relnamespace \
        where space.nspname = $1 and class.relname = 'history')";
    let name = schema.as_str();
    let exists: bool = client
        .query_typed_one(query, &[(&name, Type::TEXT)])
        .await
        .map_err(|error| ConnectError::failed("read the schema version", error))?
        .get(0);
    if !exists {
        return Ok(None);
    }
    let query = schema.sql("select coalesce(max(version), 0) from {schema}.history");
    let row = client
        .query_typed_one(&query, &[])
        .await
        .map_err(|error| migration_error(schema, error))?;
    Ok(Some(row.get(0)))
}

async fn exists(client: &Client, schema: &Schema) -> Result<bool, ConnectError> {
    let query = "select exists (select from pg_catalog.pg_namespace where nspname = $1)";
    let name = schema.as_str();
    let row = client
        .query_typed_one(query, &[(&name, Type::TEXT)])
        .await
        .map_err(|error| ConnectError::failed("check whether the schema exists", error))?;
    Ok(row.get(0))
}

async fn has_tables(client: &Client, schema: &Schema) -> Result<bool, ConnectError> {
    // Another process may have just created ours.
    let query = "select count(*) > 0 and count(*) filter (where tablename = 'row_lease') = 0 \
        from pg_catalog.pg_tables where schemaname = $1";
    let name = schema.as_str();
    let row = client
        .query_typed_one(query, &[(&name, Type::TEXT)])
        .await
        .map_err(|error| ConnectError::failed("list the schema's tables", error))?;
    Ok(row.get(0))
}

/// Converts a migration error. A duplicate or mismatched object must have been created by something
/// else.
fn migration_error(schema: &Schema, error: tokio_postgres::Error) -> ConnectError {
    match error.code() {
        Some(
            &SqlState::DUPLICATE_TABLE
            | &SqlState::DUPLICATE_OBJECT
            | &SqlState::DUPLICATE_FUNCTION
            | &SqlState::UNDEFINED_COLUMN
            | &SqlState::WRONG_OBJECT_TYPE,
        ) => ConnectError::ForeignObjects {
            schema: schema.as_str().to_owned(),
            object: server_message(&error),
        },
        _ => ConnectError::failed("migrate the schema", error),
    }
}
