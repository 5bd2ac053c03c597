//! The handshake with a server: which backend serves us, over which path, and which identity the
//! store has.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use tokio_postgres::Row;
use tracing::warn;

use crate::config::PostgresConfig;
use crate::data_check::DataCheck;
use crate::error::ConnectError;
use crate::names::Schema;
use crate::session::{Session, SocketAddrs, Target};
use crate::store_error::{StoreError, unsigned};

/// The oldest version that has `idle_session_timeout` and `client_connection_check_interval`.
const MIN_VERSION: i32 = 140_000;

const SERVER_INFO: &str = "select pg_catalog.pg_backend_pid(), \
    current_setting('server_version_num')::int, current_setting('server_version'), \
    pg_catalog.pg_is_in_recovery(), \
    pg_catalog.host(pg_catalog.inet_client_addr()), pg_catalog.inet_client_port(), \
    pg_catalog.host(pg_catalog.inet_server_addr()), pg_catalog.inet_server_port()";

/// A session as the server sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ServerInfo {
    /// The PID of the backend that serves us now.
    pub(crate) pid: i32,
    /// Our address as the server sees it. `None` for a Unix socket.
    pub(crate) client: Option<SocketAddr>,
    /// The server's own address. `None` for a Unix socket.
    pub(crate) server: Option<SocketAddr>,
}

impl ServerInfo {
    /// Whether the server sees the same two addresses as we do. A proxy, address translation or a
    /// service address shows as a difference.
    pub(crate) fn has_same_addresses(&self, addresses: &SocketAddrs) -> bool {
        // One side may write an IPv4 address as an IPv6 one, and only one side knows of interfaces.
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

/// Reads the facts about a session, and refuses servers that are too old or read-only.
pub(crate) async fn handshake(
    session: &Session,
    target: &Target,
) -> Result<ServerInfo, ConnectError> {
    let asked = session.client().query_typed(SERVER_INFO, &[]).await;
    let rows = asked.map_err(|error| ConnectError::failed("read the server's version", error))?;
    let Some(row) = rows.first() else {
        return Err(ConnectError::Unreachable {
            host: target.hosts_for_display(),
            source: "the server answered with nothing".into(),
        });
    };
    check_version(row.get(1), row.get(2))?;
    if row.get::<_, bool>(3) {
        return Err(ConnectError::ReadOnly {
            host: target.hosts_for_display(),
        });
    }
    Ok(ServerInfo {
        pid: row.get(0),
        client: address(row, 4),
        server: address(row, 6),
    })
}

pub(crate) fn check_version(number: i32, shown: &str) -> Result<(), ConnectError> {
    if number >= MIN_VERSION {
        return Ok(());
    }
    Err(ConnectError::TooOld {
        found: shown.to_owned(),
    })
}

fn address(row: &Row, column: usize) -> Option<SocketAddr> {
    let host: Option<&str> = row.get(column);
    let port: Option<i32> = row.get(column + 1);
    let ip: IpAddr = host?.parse().ok()?;
    Some(SocketAddr::new(ip, u16::try_from(port?).ok()?))
}

/// Refuses a session that is served by another backend than the one that greeted it: a pooler
/// stands between (P7).
pub(crate) fn refuse_pooler(
    session: &Session,
    server_info: &ServerInfo,
    target: &Target,
) -> Result<(), ConnectError> {
    match session.pid() {
        Some(pid) if pid == server_info.pid => Ok(()),
        found => Err(ConnectError::Pooler {
            host: target.hosts_for_display(),
            noticed: match found {
                Some(pid) => format!(
                    "the session began with server process {pid} and is served by {}",
                    server_info.pid
                ),
                None => "the server named no process of its own".to_owned(),
            },
        }),
    }
}

/// The identities of the store (section 3 of the protocols).
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct StoreIdentity {
    /// Changes when the store may have forgotten grants.
    pub(crate) memory: String,
    /// Changes when all sessions have ended at once.
    pub(crate) session: String,
    /// The schema was made with [`Leases::Row`](crate::Leases::Row): its leases end by their TTL
    /// alone, never by evidence from sessions.
    pub(crate) by_row: bool,
}

/// Reads the store's identities, and refuses a different `max_ttl` (I4).
pub(crate) async fn read_identity(
    session: &Session,
    schema: &Schema,
    config: &PostgresConfig,
    data_check: &DataCheck,
) -> Result<StoreIdentity, ConnectError> {
    let failed = |error| ConnectError::failed("read the store's identity", error);
    data_check.in_new_session(session).await.map_err(failed)?;
    let hello =
        schema.sql("select memory, session, max_ttl, leases, quarantine from {schema}.hello()");
    let rows = session.client().query_typed(&hello, &[]).await;
    let rows = rows.map_err(failed)?;
    let Some(row) = rows.first() else {
        return Err(ConnectError::Failed {
            doing: "read the store's identity",
            source: StoreError::unavailable("the schema's tables were just emptied").into(),
        });
    };
    let stored = Duration::from_millis(unsigned(row.get(2)));
    if stored != config.max_ttl {
        return Err(ConnectError::OtherMaxTtl {
            schema: schema.as_str().to_owned(),
            stored,
            ours: config.max_ttl,
        });
    }
    let quarantine = Duration::from_millis(unsigned(row.get(4)));
    if !quarantine.is_zero() {
        warn!(
            schema = schema.as_str(),
            ends_within = ?quarantine,
            "the schema is new, or may have lost what it knew: until then nothing is granted; who holds a lease keeps it \
             (`trust_empty_store` skips that for a new schema: only where no process may still hold a lease)"
        );
    }
    Ok(StoreIdentity {
        memory: row.get(0),
        session: row.get(1),
        by_row: row.get::<_, &str>(3) == "row",
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn version_13_is_too_old() {
        assert!(check_version(140_000, "14.0").is_ok());
        let error = check_version(130_014, "13.14").expect_err("too old");
        assert_eq!(
            error.to_string(),
            "Postgres 13.14 is too old: version 14 or later is needed"
        );
    }
}
