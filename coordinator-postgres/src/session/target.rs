//! Picks a host from the URL and logs in.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use coordinator_backend_kit::__private::{
    Closer, CredentialSource, Login, LoginBackoff, Redial, TlsMode, record_protection,
};
use coordinator_backend_kit::{CredentialProvider, Credentials};
use coordinator_core::with_causes;
use tokio::runtime::Handle;
use tokio::time::{Instant, timeout_at};
use tokio_postgres::config::{SslMode, SslNegotiation};
use tokio_postgres::{Config, NoTls};
use tokio_util::task::AbortOnDropHandle;

use super::activity::{Activity, Attempts};
use super::backend_pid::backend_pid;
use super::dial_error::{
    connect_error, lacks_entry, rejects_certificate, with_masked_user, without_database, worse_of,
};
use super::id::SessionId;
use super::login::{LoginFailure, credential_sources};
use super::orphans::Orphans;
use super::race::race;
use super::socket::{ConnectedSocket, HostAddress};
use super::startup::{CHECK_INTERVAL, SessionOptions, startup_options};
#[cfg(feature = "_tls")]
use super::tls;
use super::url::ConnectionParams;
use super::{Registration, Session};
use crate::error::ConnectError;

/// Identifies the server that new sessions connect to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct CurrentHost {
    /// The index of the last working host, initially 0.
    index: usize,
    /// The number of control sessions so far. It matters because a hostname can resolve to a
    /// different server on each reconnect.
    pub(crate) control_sessions: usize,
}

/// Everything needed to open a session.
#[derive(Debug, Clone)]
pub(crate) struct Target {
    params: ConnectionParams,
    /// The source of credentials for each host.
    credentials: Vec<Arc<CredentialSource>>,
    connect_timeout: Duration,
    /// The runtime this was created on. All sessions run there, regardless of the caller's runtime.
    pub(super) runtime: Handle,
    /// The index of the host that accepted the last session.
    last_host: Arc<AtomicUsize>,
    /// The number of control sessions opened so far.
    control_sessions: Arc<AtomicUsize>,
    /// Whether the servers accept [`CHECK_INTERVAL`].
    accepts_check_interval: Arc<AtomicBool>,
    /// The login backoff for each host.
    login_backoffs: Arc<[LoginBackoff<LoginFailure>]>,
    redial: Arc<Redial>,
    orphans: Arc<Orphans>,
    /// Whether the handshake accepts a standby. Standbys are still skipped among several hosts.
    pub(crate) accepts_standby: bool,
    /// Waits for every session that was opened from this target.
    pub(crate) closer: Closer,
}

impl Target {
    pub(crate) fn new(
        url: &str,
        application_name: &str,
        connect_timeout: Duration,
        provider: Option<CredentialProvider>,
    ) -> Result<Self, ConnectError> {
        let mut params = ConnectionParams::read(url)?;
        params.config.application_name(application_name);
        // Report unusable certificate files even if the server is down.
        #[cfg(feature = "_tls")]
        if params.config.get_ssl_mode() != SslMode::Disable {
            params.tls.client_config().map_err(tls::unusable)?;
        }
        #[cfg(not(feature = "_tls"))]
        no_tls(&mut params)?;
        Ok(Self {
            login_backoffs: params.host_addresses.iter().map(|_| LoginBackoff::default()).collect(),
            credentials: credential_sources(&params, provider, connect_timeout),
            params,
            connect_timeout,
            runtime: Handle::current(),
            last_host: Arc::default(),
            control_sessions: Arc::default(),
            accepts_check_interval: Arc::new(AtomicBool::new(true)),
            // The server starts a process for each attempt.
            redial: Arc::new(Redial::default().costly()),
            orphans: Arc::default(),
            accepts_standby: false,
            closer: Closer::default(),
        })
    }

    pub(crate) fn current_host(&self) -> CurrentHost {
        let control_sessions = self.control_sessions.load(Ordering::Relaxed);
        CurrentHost { index: self.last_host.load(Ordering::Relaxed), control_sessions }
    }

    /// Returns a copy that only connects to the host at `index`.
    pub(crate) fn with_only_host(&self, index: usize) -> Self {
        let mut target = self.clone();
        target.params.host_addresses =
            Vec::from_iter(self.params.host_addresses.get(index).cloned());
        target.credentials = Vec::from_iter(self.credentials.get(index).cloned());
        target.last_host = Arc::default();
        target.login_backoffs = Arc::new([LoginBackoff::default()]);
        target
    }

    pub(crate) fn control_session_started(&self) {
        self.control_sessions.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn params(&self) -> &ConnectionParams {
        &self.params
    }

    /// Formats the hosts for error messages.
    pub(crate) fn hosts_for_display(&self) -> String {
        self.params.host_addresses.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
    }

    /// Opens a session on the backend's runtime. If there are several hosts, the last working host
    /// is tried first, and standbys are skipped. Dropping the future cancels the attempt.
    pub(crate) async fn dial(
        &self,
        options: Option<SessionOptions>,
    ) -> Result<Session, ConnectError> {
        let target = self.clone();
        let task = self.runtime.spawn(async move {
            let sends_check_interval = target.accepts_check_interval.load(Ordering::Relaxed);
            match target.dial_any(options).await {
                Err(ConnectError::Refused { source, .. })
                    if sends_check_interval && source.to_string().contains(CHECK_INTERVAL) =>
                {
                    target.accepts_check_interval.store(false, Ordering::Relaxed);
                    target.dial_any(options).await
                }
                dialed => dialed,
            }
        });
        match AbortOnDropHandle::new(task).await {
            Ok(dialed) => dialed,
            Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
            Err(_) => Err(ConnectError::Failed {
                doing: "connect",
                source: "the runtime that created this backend has shut down".into(),
            }),
        }
    }

    async fn dial_any(&self, options: Option<SessionOptions>) -> Result<Session, ConnectError> {
        let last_host = self.last_host.load(Ordering::Relaxed);
        let mut hosts: Vec<usize> = (0..self.params.host_addresses.len()).collect();
        // Move the last working host to the front, and keep the others in the URL's order.
        hosts.sort_by_key(|index| *index != last_host);
        // A pooler that rejects our options is reachable, and the caller will retry without them.
        let is_pooler = |error: &ConnectError| matches!(error, ConnectError::Pooler { .. });
        match race(&hosts, |index| self.dial_host(index, options), is_pooler).await {
            Ok((index, session)) => {
                self.last_host.store(index, Ordering::Relaxed);
                Ok(session)
            }
            Err(errors) => Err(errors
                .into_values()
                .reduce(worse_of)
                .unwrap_or(ConnectError::BadUrl { reason: "no host is specified".to_owned() })),
        }
    }

    async fn dial_host(
        &self,
        index: usize,
        options: Option<SessionOptions>,
    ) -> Result<Session, ConnectError> {
        let address = &self.params.host_addresses[index];
        let backoff = &self.login_backoffs[index];
        backoff.admit().map_err(|failure| failure.into_error(address))?;
        let login = self.credentials[index].login();
        let attempts = Attempts::default();
        // A starting process has no leases to lose, and a whole fleet may be starting with it.
        let has_started = || self.control_sessions.load(Ordering::Relaxed) > 0;
        let dial = || {
            self.redial.run(
                || self.dial_with_timeout(address, options, &login, attempts.add()),
                || has_started() && !login.is_pending() && attempts.are_stalled(),
                |dialed| !dialed.as_ref().is_err_and(is_outage),
            )
        };
        let is_refusal = |error: &ConnectError| matches!(error, ConnectError::Refused { .. });
        let dialed = login.run(dial, is_refusal).await;
        backoff.record(dialed.as_ref().err().and_then(LoginFailure::of));
        let mut session = dialed?;
        session.host = index;
        session.options = options;
        Ok(session)
    }

    pub(crate) fn has_several_hosts(&self) -> bool {
        self.params.host_addresses.len() > 1
    }

    /// Returns whether [`dial`](Self::dial) would try `session`'s host first.
    pub(crate) fn prefers_host_of(&self, session: &Session) -> bool {
        session.host == self.last_host.load(Ordering::Relaxed)
    }

    /// Connects to `session`'s host again, with the same startup options if possible.
    pub(super) async fn dial_same_host(&self, session: &Session) -> Result<Session, ConnectError> {
        match self.dial_host(session.host, session.options).await {
            Err(ConnectError::Pooler { .. }) => Box::pin(self.dial_host(session.host, None)).await,
            dialed => dialed,
        }
    }

    /// Connects to a primary on any host except `session`'s, using the caller's runtime.
    pub(crate) async fn dial_other_primary(&self, session: &Session) -> Option<Session> {
        let other_hosts: Vec<usize> =
            (0..self.params.host_addresses.len()).filter(|index| *index != session.host).collect();
        let (_, primary) =
            race(&other_hosts, |index| self.dial_host(index, None), |_| false).await.ok()?;
        Some(primary)
    }

    /// Connects within `connect_timeout`, excluding time spent in the credential provider. The
    /// socket is opened first, so that an outage doesn't flood the provider.
    async fn dial_with_timeout(
        &self,
        address: &HostAddress,
        options: Option<SessionOptions>,
        login: &Login<'_>,
        activity: Activity,
    ) -> Result<Session, ConnectError> {
        let within = self.connect_timeout;
        let timed_out = |_| ConnectError::TimedOut { host: address.to_string(), within };
        let deadline = Instant::now() + within;
        let socket = timeout_at(deadline, self.open_socket(address, activity))
            .await
            .map_err(timed_out)??;
        let remaining = deadline.saturating_duration_since(Instant::now());
        let credentials = login
            .credentials()
            .await
            .map_err(|source| ConnectError::CredentialProvider { source })?;
        let open = self.open_session(socket, address, credentials, options);
        timeout_at(Instant::now() + remaining, open).await.map_err(timed_out)?
    }

    async fn open_socket(
        &self,
        address: &HostAddress,
        activity: Activity,
    ) -> Result<ConnectedSocket, ConnectError> {
        ConnectedSocket::dial(address, self.connect_timeout, activity).await.map_err(|error| {
            ConnectError::Unreachable { host: address.to_string(), source: Box::new(error) }
        })
    }

    async fn open_session(
        &self,
        socket: ConnectedSocket,
        address: &HostAddress,
        credentials: Option<Credentials>,
        options: Option<SessionOptions>,
    ) -> Result<Session, ConnectError> {
        let id = SessionId::random();
        let mut config = self.config_for(address, credentials);
        if let Some(options) = options {
            let accepts_check_interval = self.accepts_check_interval.load(Ordering::Relaxed);
            let url_options = self.params.config.get_options();
            config.options(startup_options(id, url_options, options, accepts_check_interval));
        }

        let activity = socket.handle.activity.clone();
        let mut dialed = self.log_in(socket, address, &config, id).await;
        if config.get_ssl_mode() == SslMode::Prefer && dialed.as_ref().is_err_and(lacks_entry) {
            // `pg_hba.conf` may only allow unencrypted connections.
            config.ssl_mode(SslMode::Disable);
            let socket = self.open_socket(address, activity).await?;
            dialed = self.log_in(socket, address, &config, id).await;
        }
        let mut session = dialed?;

        if self.has_several_hosts() && is_standby(&session).await? {
            return Err(ConnectError::ReadOnly { host: address.to_string() });
        }
        if options.is_some() {
            session.claim_backend().await;
        }
        self.orphans.terminate(session.client()).await;
        Ok(session)
    }

    /// Builds the driver configuration for one login, using the current password (P22).
    fn config_for(&self, address: &HostAddress, credentials: Option<Credentials>) -> Config {
        let mut config = self.params.config.clone();
        if matches!(address, HostAddress::Unix(_)) {
            // Unix sockets never use TLS, as in libpq.
            config.ssl_mode(SslMode::Disable);
        }
        if let Some(credentials) = credentials {
            // The database defaults to the user name, so set the database explicitly before the
            // provider changes the user.
            if let (None, Some(user)) = (config.get_dbname(), self.params.config.get_user()) {
                config.dbname(user);
            }
            if let Some(user) = credentials.user {
                config.user(user);
            }
            if !credentials.password.is_empty() || config.get_password().is_some() {
                config.password(credentials.password);
            }
        }
        config
    }

    async fn log_in(
        &self,
        socket: ConnectedSocket,
        address: &HostAddress,
        config: &Config,
        id: SessionId,
    ) -> Result<Session, ConnectError> {
        let ConnectedSocket { stream, handle } = socket;
        let uses_tls = config.get_ssl_mode() != SslMode::Disable;
        let is_direct_tls = uses_tls && config.get_ssl_negotiation() != SslNegotiation::Postgres;
        let refused = |error: tokio_postgres::Error| {
            let host = address.to_string();
            let text = with_causes(&error);
            if is_direct_tls && error.as_db_error().is_none() && !rejects_certificate(&text) {
                let reason =
                    format!("{text}; `sslnegotiation=direct` requires Postgres 17 or later");
                return ConnectError::Tls { host, reason };
            }
            let user = self.params.config.get_user().unwrap_or_default();
            let error = with_masked_user(connect_error(address, error), user);
            match &self.params.secret_database {
                Some(name) => without_database(error, name),
                None => error,
            }
        };

        let registration =
            Registration { id, orphans: self.orphans.clone(), in_use: self.closer.track() };
        #[cfg(feature = "_tls")]
        if uses_tls {
            let connector =
                tls::Connector::new(tls::load(&self.params.tls).await?, address, is_direct_tls);
            let is_encrypted = connector.was_used.clone();
            let (client, connection) =
                config.connect_raw(stream, connector).await.map_err(refused)?;
            if !is_encrypted.load(Ordering::Relaxed) {
                record_protection(TlsMode::Disable, "");
            }
            let pid = backend_pid(&client).await;
            return Ok(Session::start(client, connection, pid, handle, registration));
        }
        let (client, connection) = config.connect_raw(stream, NoTls).await.map_err(refused)?;
        record_protection(TlsMode::Disable, "");
        let pid = backend_pid(&client).await;
        Ok(Session::start(client, connection, pid, handle, registration))
    }
}

/// Returns whether an earlier attempt that is still open could succeed despite this error.
const fn is_outage(error: &ConnectError) -> bool {
    matches!(
        error,
        ConnectError::Unreachable { .. }
            | ConnectError::TimedOut { .. }
            | ConnectError::NotNow { .. }
    )
}

async fn is_standby(session: &Session) -> Result<bool, ConnectError> {
    let row = session
        .client()
        .query_typed_one("select pg_catalog.pg_is_in_recovery()", &[])
        .await
        .map_err(|error| ConnectError::failed("check whether the server is a standby", error))?;
    Ok(row.get(0))
}

#[cfg(not(feature = "_tls"))]
fn no_tls(params: &mut ConnectionParams) -> Result<(), ConnectError> {
    if params.config.get_ssl_mode() == SslMode::Require
        && let Some(address) = params.host_addresses.first()
    {
        return Err(ConnectError::Tls {
            host: address.to_string(),
            reason: "this build has no TLS support; enable the `rustls` feature".to_owned(),
        });
    }
    params.config.ssl_mode(SslMode::Disable);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn several_hosts_are_shown_in_order() -> Result<(), ConnectError> {
        let target = Target::new("postgres://a,b:1/db", "x", Duration::ZERO, None)?;
        assert_eq!(target.hosts_for_display(), "a:5432, b:1");
        Ok(())
    }

    #[tokio::test]
    async fn a_refusal_does_not_quote_the_rest_of_an_unescaped_password() {
        use tokio::io::{AsyncWriteExt as _, copy, sink};

        for (code, is_login) in [("3D000", false), ("28000", true)] {
            let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
            let port = listener.local_addr().unwrap().port();
            let serve = async {
                let (mut socket, _) = listener.accept().await.unwrap();
                let fields = format!("SFATAL\0C{code}\0Mno database \"secret@h/db\"\0\0");
                let length = u32::try_from(fields.len() + 4).unwrap().to_be_bytes();
                let reply = [b"E", &length[..], fields.as_bytes()].concat();
                socket.write_all(&reply).await.unwrap();
                copy(&mut socket, &mut sink()).await.ok();
            };
            let url =
                format!("postgres://me:a@/secret@h/db?host=127.0.0.1&port={port}&sslmode=disable");
            let target = Target::new(&url, "test", Duration::from_mins(1), None).unwrap();
            let (dialed, ()) = tokio::join!(target.dial_host(0, None), serve);
            let error = dialed.err().unwrap();
            let text = with_causes(&error);
            assert!(text.contains("no database \"***\""), "{text}");
            assert_eq!(coordinator_backend_kit::LoginRefused::find(&error).is_some(), is_login);
        }
    }
}
