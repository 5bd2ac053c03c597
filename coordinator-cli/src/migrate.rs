//! `coordinator migrate`: applies or prints schema migrations.

#[cfg(any(feature = "kubernetes", feature = "mysql"))]
mod initialize;

use std::io::{ErrorKind, Write as _, stdout};
use std::process::ExitCode;

use anyhow::{Context as _, anyhow, ensure};
use coordinator_node::postgres::__private::allow_shared_schema;
use coordinator_node::postgres::{
    ConnectError, PostgresBackend, PostgresConfig, Probe, migration_sql, role_sql,
};

use crate::cleanup;
use crate::failure::Failure;
use crate::store_kind::StoreKind;
use crate::target::{Access, Target};

/// Create or upgrade the store's schema, or print the migration SQL
///
/// Processes migrate automatically at startup if their role has the privileges. Use this command
/// when a different role owns the schema. It is idempotent and safe to run while your application
/// is running. A new schema records the URL's max_ttl_seconds, which can only be raised later, so
/// use the same value as your application.
///
/// On SQLite, this creates the database file. On Redis, it does nothing. On MySQL and Kubernetes, it
/// initializes the store and waits until it grants leases, which takes max_ttl (30s by default).
#[derive(clap::Args)]
#[command(after_help = "Examples:
  coordinator migrate --backend postgres://owner@db/app
  coordinator migrate --print --role app | psql -v ON_ERROR_STOP=1 -d app
  coordinator migrate --print --backend 'postgres://?schema=staging' > setup.sql")]
pub(crate) struct Migrate {
    /// Print the SQL without connecting, using the URL's schema and max_ttl_seconds
    #[arg(long)]
    print: bool,
    /// With --print: include the GRANT statements that this role needs
    #[arg(long, requires = "print", value_parser = role_name)]
    role: Option<String>,
    // The raw `--backend` value, because `--print` doesn't require one.
    #[arg(from_global)]
    backend: Option<String>,
}

impl Migrate {
    pub(crate) async fn run(self, target: &Target) -> anyhow::Result<ExitCode> {
        let text = if self.print {
            self.sql(self.backend.as_deref().unwrap_or("postgres://"))?
        } else {
            apply(target).await? + "\n"
        };
        match stdout().write_all(text.as_bytes()) {
            Err(error) if error.kind() != ErrorKind::BrokenPipe => Err(error.into()),
            _ => Ok(ExitCode::SUCCESS),
        }
    }

    fn sql(&self, url: &str) -> anyhow::Result<String> {
        ensure!(
            StoreKind::of(url)? == StoreKind::Postgres,
            "--print only supports Postgres; use a postgres:// URL or omit it"
        );
        let config = PostgresConfig::from_url(url)?;
        let grants = self.role.as_ref().map(|role| role_sql(&config, role));
        Ok(migration_sql(&config)? + &grants.transpose()?.unwrap_or_default())
    }
}

fn role_name(name: &str) -> Result<String, &'static str> {
    if name.is_empty() || name.contains(char::is_control) {
        return Err("expected a Postgres role name");
    }
    Ok(name.to_owned())
}

async fn apply(target: &Target) -> anyhow::Result<String> {
    let url = target.url()?;
    match StoreKind::of(&url).context(Failure::NoStore)? {
        #[cfg(feature = "kubernetes")]
        StoreKind::Kubernetes => {
            Box::pin(initialize::kubernetes(&url)).await.context(Failure::NoStore)
        }
        #[cfg(feature = "mysql")]
        StoreKind::MySql => Box::pin(initialize::mysql(&url)).await.context(Failure::NoStore),
        StoreKind::Postgres => Box::pin(apply_to_postgres(&url)).await.map_err(explain),
        StoreKind::Redis => Ok("Redis has no schema; nothing to do".into()),
        StoreKind::Sqlite => {
            target.connect(Access::Own).await?;
            Ok("the database is up to date".into())
        }
    }
}

async fn apply_to_postgres(url: &str) -> Result<String, ConnectError> {
    // Ignore `migrate=false`, which is meant for the application.
    let config = allow_shared_schema(cleanup::postgres_config(url)?.migrate(true));
    let found = Probe::connect(config.clone()).await?.schema_version().await?;
    PostgresBackend::connect(config.clone()).await?;
    let schema = config.schema;
    let needed = Probe::SCHEMA_VERSION;
    Ok(match found {
        0 => format!("created schema `{schema}` at version {needed}"),
        _ if found < needed => {
            format!("upgraded schema `{schema}` from version {found} to {needed}")
        }
        _ => format!("schema `{schema}` is already at version {found}; nothing to do"),
    })
}

/// Replaces advice about Rust APIs with the CLI equivalent.
fn explain(error: ConnectError) -> anyhow::Error {
    let otherwise = "or give an administrator the output of `coordinator migrate --print`";
    match error {
        ConnectError::NoRights { missing } => {
            anyhow!("{missing}; use a role that owns the schema or can create it, {otherwise}")
        }
        ConnectError::NotMigrated { schema, .. } => {
            anyhow!(
                "only the owner of schema `{schema}` can upgrade it; use that role, {otherwise}"
            )
        }
        error => anyhow!(error).context(Failure::NoStore),
    }
}
