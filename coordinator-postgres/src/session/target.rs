//! The server that a URL leads to: dials its hosts, with the settings that our sessions need.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use coordinator_core::with_causes;
use tokio::time::timeout;
use tokio_postgres::config::{SslMode, SslNegotiation};
use tokio_postgres::error::SqlState;
use tokio_postgres::{Config, NoTls};

use super::Session;
use super::backend_pid::backend_pid;
use super::socket::{ConnectedSocket, HostAddress};
use super::url::ConnectionParams;
use crate::error::{ConnectError, server_message};
use crate::store_error::ErrorWithAdvice;

/// A server to dial, with all that the URL says.
#[derive(Debug, Clone)]
pub(crate) struct Target {
    params: ConnectionParams,
    /// The index of the host that accepted the last session.
    last_host: Arc<AtomicUsize>,
    /// The number of control sessions so far.
    control_sessions: Arc<AtomicUsize>,
    /// Whether the servers accept [`CHECK_INTERVAL`].
    accepts_check_interval: Arc<AtomicBool>,
    #[cfg(feature = "tls")]
    tls: super::tls::Tls,
    connect_timeout: Duration,
}

/// How often a waiting statement checks whether we are still connected. Servers on Windows refuse a
/// session that sets it.
const CHECK_INTERVAL: &str = "client_connection_check_interval";

/// A limit that the role has (since Postgres 17) is meant for the application's transactions, not
/// for ours. Older servers refuse a session that sets it at startup.
const DISABLE_TRANSACTION_TIMEOUT: &str = "select pg_catalog.set_config('transaction_timeout', '0', false) \
    where pg_catalog.current_setting('transaction_timeout', true) is not null";

/// The server's settings that differ between our sessions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct SessionOptions {
    /// The session ends after this time without a statement. Zero: never.
    pub(crate) idle: Duration,
    /// The session ends after this time without a sign of life from our end.
    pub(crate) silence: Duration,
    /// Whether the best plans of its statements depend on their parameters, as those for cleaning do.
    pub(crate) custom_plans: bool,
}

impl Target {
    pub(crate) fn new(
        url: &str,
        application_name: &str,
        connect_timeout: Duration,
    ) -> Result<Self, ConnectError> {
        let mut params = ConnectionParams::read(url)?;
        params.config.application_name(application_name);
        #[cfg(feature = "tls")]
        let tls = super::tls::Tls::new(&params.config, &params.tls_options)?;
        #[cfg(not(feature = "tls"))]
        no_tls(&mut params)?;
        Ok(Self {
            params,
            last_host: Arc::default(),
            control_sessions: Arc::default(),
            accepts_check_interval: Arc::new(AtomicBool::new(true)),
            #[cfg(feature = "tls")]
            tls,
            connect_timeout,
        })
    }

    /// The index of the host that accepted the last session (at first, 0), and the number of
    /// control sessions so far: behind one name there may be another server each time.
    pub(crate) fn current_host(&self) -> (usize, usize) {
        let control_sessions = self.control_sessions.load(Ordering::Relaxed);
        (self.last_host.load(Ordering::Relaxed), control_sessions)
    }

    /// A copy that dials only the host with this index.
    pub(crate) fn with_only_host(&self, index: usize) -> Self {
        let mut target = self.clone();
        target.params.host_addresses =
            Vec::from_iter(self.params.host_addresses.get(index).cloned());
        target.last_host = Arc::default();
        target
    }

    /// Counts a new control session.
    pub(crate) fn control_session_started(&self) {
        self.control_sessions.fetch_add(1, Ordering::Relaxed);
    }

    /// The parameters of the URL.
    pub(crate) fn params(&self) -> &ConnectionParams {
        &self.params
    }

    /// The hosts, for messages.
    pub(crate) fn hosts_for_display(&self) -> String {
        let hosts = self.params.host_addresses.iter().map(ToString::to_string);
        hosts.collect::<Vec<_>>().join(", ")
    }

    /// Dials the hosts in order, and returns the first session. If there are several hosts,
    /// standbys are skipped: the primary may change.
    pub(crate) async fn dial(
        &self,
        options: Option<SessionOptions>,
    ) -> Result<Session, ConnectError> {
        match self.dial_any(options).await {
            Err(ConnectError::Refused { source, .. })
                if source.to_string().contains(CHECK_INTERVAL)
                    && self.accepts_check_interval.swap(false, Ordering::Relaxed) =>
            {
                self.dial_any(options).await
            }
            dialled => dialled,
        }
    }

    async fn dial_any(&self, options: Option<SessionOptions>) -> Result<Session, ConnectError> {
        let mut config = self.params.config.clone();
        if let Some(options) = options {
            let accepts_check_interval = self.accepts_check_interval.load(Ordering::Relaxed);
            let own = self.params.config.get_options();
            config.options(startup_options(own, options, accepts_check_interval));
        }
        let mut failure: Option<ConnectError> = None;
        for (index, address) in self.params.host_addresses.iter().enumerate() {
            let attempt = async {
                let session = self.dial_primary(&config, address).await?;
                // Not through a pooler, whose backends are only lent.
                if options.is_some() {
                    let client = session.client();
                    drop(client.query_typed(DISABLE_TRANSACTION_TIMEOUT, &[]).await);
                }
                Ok(session)
            };
            let error = match timeout(self.connect_timeout, attempt).await {
                Ok(Ok(session)) => {
                    self.last_host.store(index, Ordering::Relaxed);
                    return Ok(session);
                }
                Ok(Err(error)) => error,
                Err(_) => ConnectError::TimedOut {
                    host: address.to_string(),
                    within: self.connect_timeout,
                },
            };
            failure = Some(match failure {
                Some(before) => worse_of(before, error),
                None => error,
            });
        }
        Err(failure.unwrap_or(ConnectError::BadUrl {
            reason: "it names no host".to_owned(),
        }))
    }

    async fn dial_primary(
        &self,
        config: &Config,
        address: &HostAddress,
    ) -> Result<Session, ConnectError> {
        let mut dialled = self.dial_one(config, address).await;
        if config.get_ssl_mode() == SslMode::Prefer && dialled.as_ref().is_err_and(lacks_entry) {
            // The entry of `pg_hba.conf` may be for connections without encryption.
            let mut plain = config.clone();
            plain.ssl_mode(SslMode::Disable);
            dialled = self.dial_one(&plain, address).await;
        }
        let session = dialled?;
        if self.params.host_addresses.len() > 1 && is_standby(&session).await? {
            return Err(ConnectError::ReadOnly {
                host: address.to_string(),
            });
        }
        Ok(session)
    }

    async fn dial_one(
        &self,
        config: &Config,
        address: &HostAddress,
    ) -> Result<Session, ConnectError> {
        let unreachable = |error: std::io::Error| ConnectError::Unreachable {
            host: address.to_string(),
            source: Box::new(error),
        };
        let dialled = ConnectedSocket::dial(address, self.connect_timeout).await;
        let ConnectedSocket {
            stream,
            addresses,
            duplicate,
        } = dialled.map_err(unreachable)?;
        let config = &config_for(config, address);
        let uses_tls = config.get_ssl_mode() != SslMode::Disable;
        let is_direct = uses_tls && config.get_ssl_negotiation() != SslNegotiation::Postgres;
        let refused = |error: tokio_postgres::Error| {
            if is_direct && error.as_db_error().is_none() {
                let (host, text) = (address.to_string(), with_causes(&error));
                let reason = format!("{text}; `sslnegotiation=direct` needs Postgres 17 or later");
                return ConnectError::Tls { host, reason };
            }
            connect_error(address, error)
        };
        #[cfg(feature = "tls")]
        if uses_tls {
            let connector = self.tls.connector(address);
            let connected = config.connect_raw(stream, connector).await;
            let connected = connected.map_err(refused)?;
            let pid = backend_pid(&connected.0).await;
            return Ok(Session::start(connected, pid, addresses, duplicate));
        }
        let connected = config.connect_raw(stream, NoTls).await.map_err(refused)?;
        let pid = backend_pid(&connected.0).await;
        Ok(Session::start(connected, pid, addresses, duplicate))
    }
}

/// Combines the errors of several hosts. A refusal outranks a timeout, because a retry does not help.
fn worse_of(before: ConnectError, error: ConnectError) -> ConnectError {
    match (before, error) {
        (
            ConnectError::Unreachable { host, .. },
            ConnectError::Unreachable { host: next, source },
        ) => {
            let host = format!("{host}, {next}");
            ConnectError::Unreachable { host, source }
        }
        (before, error) if error.is_transient() && !before.is_transient() => before,
        (_, error) => error,
    }
}

/// Whether the server has no entry in `pg_hba.conf` for such a connection.
fn lacks_entry(error: &ConnectError) -> bool {
    let ConnectError::Refused { source, .. } = error else {
        return false;
    };
    // The file's name is the same in every language of the server. Our advice names it as well, so only the server's words count.
    let told = source.downcast_ref::<ErrorWithAdvice>();
    told.is_some_and(|told| server_message(&told.0).contains("pg_hba.conf"))
}

async fn is_standby(session: &Session) -> Result<bool, ConnectError> {
    let asked = "select pg_catalog.pg_is_in_recovery()";
    let answer = session.client().query_typed_one(asked, &[]).await;
    let failed = |error| ConnectError::failed("ask whether the server is a standby", error);
    Ok(answer.map_err(failed)?.get(0))
}

/// Unix sockets never use TLS, as in libpq.
fn config_for(config: &Config, address: &HostAddress) -> Config {
    let mut config = config.clone();
    if matches!(address, HostAddress::Unix(_)) {
        config.ssl_mode(SslMode::Disable);
    }
    config
}

/// The options are set at startup, so that `RESET` and `DISCARD ALL` restore them. Generic
/// plans are forced where possible: otherwise each of a thousand sessions that start together would
/// plan each statement five times more.
fn startup_options(
    own: Option<&str>,
    options: SessionOptions,
    accepts_check_interval: bool,
) -> String {
    let (idle, silence) = (options.idle.as_millis(), options.silence.as_millis());
    let keepalive = silence.div_ceil(1_000);
    let plans = if options.custom_plans {
        "auto"
    } else {
        "force_generic_plan"
    };
    let check = if accepts_check_interval {
        format!("-c {CHECK_INTERVAL}=1000 ")
    } else {
        String::new()
    };
    let ours = format!(
        "{check}-c idle_session_timeout={idle} -c idle_in_transaction_session_timeout={silence} \
         -c statement_timeout=0 -c lock_timeout=0 -c default_transaction_isolation=read\\ committed \
         -c default_transaction_read_only=off -c plan_cache_mode={plans} \
         -c tcp_keepalives_idle={keepalive} -c tcp_keepalives_interval=1 -c tcp_keepalives_count=3 \
         -c tcp_user_timeout={silence}"
    );
    match own {
        Some(own) => format!("{own} {ours}"),
        None => ours,
    }
}

#[cfg(not(feature = "tls"))]
fn no_tls(params: &mut ConnectionParams) -> Result<(), ConnectError> {
    let demanded = params.config.get_ssl_mode() == SslMode::Require;
    if let Some(address) = params.host_addresses.first().filter(|_| demanded) {
        return Err(ConnectError::Tls {
            host: address.to_string(),
            reason: "this build leaves TLS out: enable the feature `tls`".to_owned(),
        });
    }
    params.config.ssl_mode(SslMode::Disable);
    Ok(())
}

/// The codes of a server that runs, but accepts no session at present.
const NOT_NOW: [SqlState; 4] = [
    SqlState::CANNOT_CONNECT_NOW,
    SqlState::TOO_MANY_CONNECTIONS,
    SqlState::ADMIN_SHUTDOWN,
    SqlState::CRASH_SHUTDOWN,
];

/// Converts the error of a failed connection.
fn connect_error(address: &HostAddress, error: tokio_postgres::Error) -> ConnectError {
    let host = address.to_string();
    let Some(server_error) = error.as_db_error() else {
        let text = with_causes(&error);
        return if text.contains("CaUsedAsEndEntity") {
            let reason = "its certificate is for signing others (`CA:TRUE`): give it one of its own (`CA:FALSE`), signed by that one";
            let reason = reason.to_owned();
            ConnectError::Tls { host, reason }
        } else if text.contains("TLS") || text.contains("ertificate") {
            ConnectError::Tls { host, reason: text }
        } else if text.contains("password missing") {
            let source = "it asks for a password, and the URL has none".into();
            ConnectError::Refused { host, source }
        } else {
            let source = text.into();
            ConnectError::Unreachable { host, source }
        };
    };
    // The wording of PgBouncer, and of Amazon's proxy.
    let from_pooler = ["unsupported startup parameter", "command-line options"]
        .iter()
        .any(|words| server_error.message().contains(words));
    if from_pooler {
        let noticed = server_message(&error);
        return ConnectError::Pooler { host, noticed };
    }
    let code = server_error.code();
    // PgBouncer reports this as a protocol violation.
    let is_full = server_error
        .message()
        .contains("no more connections allowed");
    if is_full || NOT_NOW.contains(code) {
        let source = ErrorWithAdvice(error).into();
        return ConnectError::NotNow { host, source };
    }
    let source = match *code {
        // An option of the URL: what we advise for this code is about the schema.
        SqlState::UNDEFINED_OBJECT => server_message(&error).into(),
        _ => ErrorWithAdvice(error).into(),
    };
    ConnectError::Refused { host, source }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn several_hosts_are_tried_in_order() -> Result<(), ConnectError> {
        let target = Target::new("postgres://a,b:1/db", "x", Duration::ZERO)?;
        assert_eq!(target.hosts_for_display(), "a:5432, b:1");
        Ok(())
    }
}
