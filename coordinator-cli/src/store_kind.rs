//! Detects the backend type from a URL.

use std::fmt;

use coordinator_core::__private::{explain_masked_url, masked_url};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum StoreKind {
    #[cfg(feature = "kubernetes")]
    Kubernetes,
    #[cfg(feature = "mysql")]
    MySql,
    Postgres,
    Redis,
    Sqlite,
}

impl StoreKind {
    /// Uses the same rules as `coordinator_node::connect`.
    pub(crate) fn of(url: &str) -> anyhow::Result<Self> {
        let is_keyword = |name: &str| name.trim().chars().all(|c| matches!(c, 'a'..='z' | '_'));
        let (scheme, _) = url.split_once(':').unwrap_or_default();
        Ok(match scheme {
            #[cfg(feature = "kubernetes")]
            "kubernetes" => Self::Kubernetes,
            #[cfg(not(feature = "kubernetes"))]
            "kubernetes" => return Err(missing_feature("Kubernetes")),
            #[cfg(feature = "mysql")]
            _ if is_mysql(scheme) => Self::MySql,
            #[cfg(not(feature = "mysql"))]
            _ if is_mysql(scheme) => return Err(missing_feature("MySQL")),
            "sqlite" | "sqlite3" | "sqlite+aiosqlite" | "sqlite+pysqlite" => Self::Sqlite,
            _ if is_postgres(scheme) => Self::Postgres,
            _ if url.split_once('=').is_some_and(|(name, _)| is_keyword(name)) => Self::Postgres,
            _ if is_redis(scheme) => Self::Redis,
            _ => return Err(bad_url(masked_url(url))),
        })
    }
}

fn is_mysql(scheme: &str) -> bool {
    let without_driver = scheme.split('+').next().unwrap_or_default();
    matches!(without_driver, "mysql" | "mariadb" | "mysql2" | "mysqlgis" | "trilogy")
}

fn is_postgres(scheme: &str) -> bool {
    let without_driver = scheme.split('+').next().unwrap_or_default();
    matches!(without_driver, "postgres" | "postgresql" | "postgis" | "pgsql")
}

fn is_redis(scheme: &str) -> bool {
    scheme.starts_with("redis") || scheme.starts_with("valkey") || scheme == "unix"
}

/// A URL that doesn't belong to any supported store.
#[derive(Debug)]
pub(crate) struct BadUrl {
    redacted: String,
    /// The argument that the user has to correct.
    pub(crate) argument: &'static str,
}

impl fmt::Display for BadUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "invalid store URL{}; set {} to sqlite:FILE, postgres://…, redis://…, mysql://… or \
             kubernetes:",
            explain_masked_url(&self.redacted),
            self.argument
        )
    }
}

impl std::error::Error for BadUrl {}

pub(crate) fn bad_url(redacted: String) -> anyhow::Error {
    anyhow::Error::new(BadUrl { redacted, argument: "--backend or COORDINATOR_URL" })
}

#[cfg(not(all(feature = "kubernetes", feature = "mysql")))]
fn missing_feature(store: &str) -> anyhow::Error {
    anyhow::anyhow!(
        "this build has no {store} support; run your `cargo install` command again with \
         `--features {}`",
        store.to_lowercase()
    )
}
