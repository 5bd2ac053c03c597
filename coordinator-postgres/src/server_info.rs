//! Reads a new session's backend PID, network path and store identity.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use coordinator_backend_kit::__private::Precompiled;
use tokio_postgres::Row;
use tracing::warn;

use crate::config::PostgresConfig;
use crate::data_check::DataCheck;
use crate::error::ConnectError;
use crate::names::Schema;
use crate::read_only;
use crate::session::{Session, SocketAddrs, Target};
use crate::store_error::{StoreError, unsigned};

/// The oldest version that has `idle_session_timeout` and `client_connection_check_interval`.
const MIN_VERSION: i32 = 140_000;

const SERVER_INFO: &str = "select pg_catalog.pg_backend_pid(), \
    current_setting('server_version_num')::int, current_setting('server_version'), \
    pg_catalog.pg_is_in_recovery(), \
    pg_catalog.host(pg_catalog.inet_client_addr()), pg_catalog.inet_client_port(), \
    pg_catalog.host(pg_catalog.inet_server_addr()), pg_catalog.inet_server_port()";

const IDENTITY: &str = "select {schema}.memory() || '/' || birth, {schema}.session_identity(), \
    max_ttl, leases, {schema}.quarantine() from {schema}.identity";

/// The session details reported by the server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ServerInfo {
    /// The PID of the backend currently serving this session.
    pub(crate) pid: i32,
    /// Our address as the server sees it. `None` for a Unix socket.
    pub(crate) client: Option<SocketAddr>,
    /// The server's own address. `None` for a Unix socket.
    pub(crate) server: Option<SocketAddr>,
    /// Only a read-only backend accepts a standby.
    pub(crate) is_standby: bool,
}

impl ServerInfo {
    /// Returns whether the server sees the same two addresses as we do. They differ behind a proxy,
    /// NAT or service address.
    pub(crate) fn has_same_addresses(&self, addresses: &SocketAddrs) -> bool {
        // Normalize IPv4-mapped addresses, and drop the scope ID, which only our side reports.
        let normalized = |address: SocketAddr| (address.ip().to_canonical(), address.port());
        match *addresses {
            SocketAddrs::Local => self.client.is_none() && self.server.is_none(),
            SocketAddrs::Tcp { ours, theirs } => {
                self.client.map(normalized) == Some(normalized(ours))
                    && self.server.map(normalized) == Some(normalized(theirs))
            }
        }
    }
}

/// Reads the session's details, and rejects servers that are too old or read-only.
pub(crate) fn handshake<'f>(
    session: &'f Session,
    target: &'f Target,
) -> Precompiled<'f, Result<ServerInfo, ConnectError>> {
    Precompiled::new(async move {
        let rows = session
            .client()
            .query_typed(SERVER_INFO, &[])
            .await
            .map_err(|error| ConnectError::failed("read the server's version", error))?;
        let Some(row) = rows.first() else {
            return Err(ConnectError::Unreachable {
                host: target.hosts_for_display(),
                source: "the query returned no rows".into(),
            });
        };
        check_version(row.get(1), row.get(2))?;
        let is_standby = row.get(3);
        if is_standby && !target.accepts_standby {
            return Err(ConnectError::ReadOnly { host: target.hosts_for_display() });
        }
        Ok(ServerInfo {
            pid: row.get(0),
            client: address(row, 4),
            server: address(row, 6),
            is_standby,
        })
    })
}

pub(crate) fn check_version(number: i32, name: &str) -> Result<(), ConnectError> {
    if number >= MIN_VERSION {
        return Ok(());
    }
    Err(ConnectError::TooOld { found: name.to_owned() })
}

fn address(row: &Row, column: usize) -> Option<SocketAddr> {
    let host: Option<&str> = row.get(column);
    let port: Option<i32> = row.get(column + 1);
    let ip: IpAddr = host?.parse().ok()?;
    Some(SocketAddr::new(ip, u16::try_from(port?).ok()?))
}

/// Fails if the backend PID has changed since startup, which indicates a pooler (P7).
pub(crate) fn reject_pooler(
    session: &Session,
    server_info: &ServerInfo,
    target: &Target,
) -> Result<(), ConnectError> {
    match session.pid() {
        Some(pid) if pid == server_info.pid => Ok(()),
        found => Err(ConnectError::Pooler {
            host: target.hosts_for_display(),
            noticed: match found {
                Some(pid) => format!("the backend PID changed from {pid} to {}", server_info.pid),
                None => "the server did not report a backend PID".to_owned(),
            },
        }),
    }
}

/// Identifies the store's data and the current server run.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct StoreIdentity {
    /// The store identity, which changes whenever grants may have been lost.
    pub(crate) data: String,
    /// The ID of the server run, which changes when a restart or crash closes all sessions.
    pub(crate) server_run: String,
    /// Whether the schema was created with `leases=row`, which disables crash detection for leases.
    pub(crate) row_leases: bool,
}

/// Reads the store's identities, and rejects a `max_ttl` below the store's (I4).
pub(crate) async fn read_identity(
    session: &Session,
    schema: &Schema,
    config: &PostgresConfig,
    data_check: &DataCheck,
) -> Result<StoreIdentity, ConnectError> {
    let failed = |error| ConnectError::failed("read the store's identity", error);
    if config.is_read_only {
        return peek_at_identity(session, schema, config, data_check).await;
    }

    data_check.in_new_session(session).await.map_err(failed)?;
    let statement = schema.sql(IDENTITY);
    let rows = session.client().query_typed(&session.tag(&statement), &[]).await.map_err(failed)?;
    let Some(row) = rows.first() else {
        return Err(ConnectError::Failed {
            doing: "read the store's identity",
            source: StoreError::unavailable("the schema's tables were just emptied").into(),
        });
    };
    check_max_ttl(row.get(2), schema, config)?;

    let quarantine = Duration::from_millis(unsigned(row.get(4)));
    if !quarantine.is_zero() && data_check.should_explain(row.get(0)) {
        let advice = if is_new_schema(session, schema).await {
            " (if no process can still hold a lease, `trust_empty_store` skips this wait for a new \
             schema)"
        } else {
            ""
        };
        warn!(
            schema = schema.as_str(),
            ends_within = ?quarantine,
            "the schema is new or may have lost data; no new leases until the quarantine \
             ends, but current holders are unaffected{advice}"
        );
    }
    Ok(StoreIdentity {
        data: row.get(0),
        server_run: row.get(1),
        row_leases: row.get::<_, &str>(3) == "row",
    })
}

/// Like [`read_identity`], but doesn't check for data loss, which would start a quarantine.
async fn peek_at_identity(
    session: &Session,
    schema: &Schema,
    config: &PostgresConfig,
    data_check: &DataCheck,
) -> Result<StoreIdentity, ConnectError> {
    let statement = session.tag(&schema.sql(read_only::IDENTITY));
    let rows = session
        .client()
        .query_typed(&statement, &[])
        .await
        .map_err(|error| ConnectError::failed("read the store's identity", error))?;
    let Some(row) = rows.first() else {
        return Ok(StoreIdentity::default());
    };
    check_max_ttl(row.get(1), schema, config)?;
    data_check.set_stored_max_ttl(row.get(1));
    Ok(StoreIdentity {
        data: row.get(0),
        server_run: String::new(),
        row_leases: row.get::<_, &str>(2) == "row",
    })
}

fn check_max_ttl(
    millis: i64,
    schema: &Schema,
    config: &PostgresConfig,
) -> Result<(), ConnectError> {
    let stored = Duration::from_millis(unsigned(millis));
    if stored > config.max_ttl {
        return Err(ConnectError::OtherMaxTtl {
            schema: schema.as_str().to_owned(),
            stored,
            ours: config.max_ttl,
        });
    }
    Ok(())
}

/// Returns whether the quarantine is known to be that of a new or emptied schema.
async fn is_new_schema(session: &Session, schema: &Schema) -> bool {
    let statement =
        session.tag(&schema.sql("select from {schema}.store_status() where cause = 'empty'"));
    session.client().query_typed(&statement, &[]).await.is_ok_and(|rows| !rows.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn version_13_is_too_old() {
        assert!(check_version(140_000, "14.0").is_ok());
        let error = check_version(130_014, "13.14").expect_err("too old");
        assert_eq!(error.to_string(), "Postgres 13.14 is too old: version 14 or later is required");
    }
}
