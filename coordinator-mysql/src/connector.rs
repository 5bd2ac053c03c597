//! Opens connections with the current credentials (P22).

use std::io;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use coordinator_backend_kit::__private::{
    Closer, CredentialSource, LoginBackoff, TlsMode, record_protection,
};
use coordinator_backend_kit::{
    CredentialProvider, Credentials, LoginRefused, Mutex, lenient_timeout,
};
use coordinator_core::__private::mask_user_in;
use coordinator_core::BoxError;
use sqlx::mysql::{MySqlConnectOptions, MySqlSslMode};
use sqlx::{ConnectOptions as _, MySqlConnection};
use tokio::time::Instant;

use crate::config::MySqlConfig;
use crate::connection::Connection;
use crate::error::{Class, ConnectError, ServerError, unusable_plugin};
use crate::server::{Server, Unsupported, without_session_setup};

/// How long to wait after a server has accepted the credentials but turned out to be unusable.
const UNUSABLE_DELAY: Duration = Duration::from_millis(250);

const NEEDS_ENCRYPTION: &str = "the user's authentication plugin needs an encrypted connection for \
    the first login after a server restart or FLUSH PRIVILEGES; use TLS, or enable sqlx's \
    `mysql-rsa` feature";

/// An open connection.
pub(crate) struct Session {
    pub(crate) connection: Connection,
    /// The server's ID for the connection.
    pub(crate) id: u64,
    /// The server's fingerprint.
    pub(crate) server: u64,
    /// The server's start time when the connection was opened.
    pub(crate) boot: u64,
    pub(crate) opened_at: Instant,
}

pub(crate) struct Connector {
    pub(crate) config: MySqlConfig,
    pub(crate) server: Mutex<Server>,
    credentials: CredentialSource,
    logins: LoginBackoff<ConnectError>,
    /// A read-only server or a missing privilege doesn't need the backoff of a refused login, which
    /// would delay the recovery.
    unusable: Mutex<Option<(ConnectError, Instant)>>,
    /// Whether the last connection succeeded with sqlx's own TLS, so there is no need to try the relay.
    skips_relay: AtomicBool,
    #[cfg_attr(not(feature = "_tls"), allow(dead_code, reason = "for the relay"))]
    closer: Closer,
}

impl Connector {
    pub(crate) fn new(config: MySqlConfig, closer: Closer) -> Self {
        let file_provider = config
            .password_file
            .clone()
            .map(|path| CredentialProvider::new(move || read_password(path.clone())));
        let provider = config.credentials.clone().or(file_provider);
        Self {
            credentials: CredentialSource::new(provider, config.connect_timeout),
            config,
            server: Mutex::default(),
            logins: LoginBackoff::default(),
            unusable: Mutex::default(),
            skips_relay: AtomicBool::new(false),
            closer,
        }
    }

    /// Fetches the credentials, and passes them to `attempts`, which calls [`Self::log_in`].
    pub(crate) async fn connect<F: Future<Output = Result<Session, ConnectError>>>(
        &self,
        attempts: impl Fn(Option<Credentials>) -> F,
    ) -> Result<Session, ConnectError> {
        if let Some((error, failed_at)) = &*self.unusable.lock()
            && failed_at.elapsed() < UNUSABLE_DELAY
        {
            return Err(error.clone());
        }
        self.logins.admit()?;

        let login = self.credentials.login();
        // The outer error is the server's, and the inner one is the credential source's.
        let attempt = || async {
            match login.credentials().await {
                Ok(credentials) => attempts(credentials).await.map(Ok),
                Err(error) => Ok(Err(self.no_credentials(error))),
            }
        };
        let limit = self.config.connect_timeout;
        let opened = lenient_timeout(limit, login.run(attempt, is_refusal))
            .await
            .map_err(|_| self.unreachable(format!("timed out after {limit:?}")))?;

        self.logins.record(match &opened {
            Ok(Err(error)) => Some(error.clone()),
            Err(error) if is_refusal(error) => Some(error.clone()),
            Ok(Ok(_)) | Err(_) => None,
        });
        opened?
    }

    pub(crate) async fn log_in(
        &self,
        credentials: Option<Credentials>,
    ) -> Result<Session, ConnectError> {
        let opened = Box::pin(self.open(credentials)).await;
        let unusable = opened.as_ref().err().filter(|error| {
            matches!(error, ConnectError::ReadOnly { .. } | ConnectError::Rejected { .. })
        });
        *self.unusable.lock() = unusable.map(|error| (error.clone(), Instant::now()));
        opened
    }

    fn no_credentials(&self, error: BoxError) -> ConnectError {
        match error.downcast() {
            Ok(bad_file) => *bad_file,
            Err(error) => self.unreachable(format!("the credential provider failed: {error}")),
        }
    }

    async fn open(&self, credentials: Option<Credentials>) -> Result<Session, ConnectError> {
        crate::tls::check_certificate(&self.config.options).await?;
        let mut options = without_session_setup(self.config.options.clone())
            // sqlx keeps the brackets of an IPv6 address, and would look it up as a name.
            .host(self.config.options.get_host().trim_matches(['[', ']']))
            // Setting the mode clears sqlx's cache of certificates, which may have been rotated.
            .ssl_mode(self.config.options.get_ssl_mode());
        if let Some(credentials) = credentials {
            options = options.password(&credentials.password);
            if let Some(user) = &credentials.user {
                options = options.username(user);
            }
        }

        let user = options.get_username().to_owned();
        let mut connection = self.dial(&options).await;
        // Once the server has cached the password, later logins work without TLS again.
        if connection.as_ref().is_err_and(needs_encryption)
            && matches!(options.get_ssl_mode(), MySqlSslMode::Disabled)
        {
            match self.dial(&options.ssl_mode(MySqlSslMode::Required)).await {
                Err(sqlx::Error::Tls(_)) => {}
                encrypted => connection = encrypted,
            }
        }

        let mut connection =
            Connection::new(connection.map_err(|error| self.explain(&error, &user))?);
        let address = self.config.address();
        match Server::set_up(&mut connection, &self.config).await {
            Ok((Server { unsupported: Some(Unsupported { product, reason }), .. }, _))
                if self.refuses_unsupported() =>
            {
                let reason = format!(
                    "the server is {product}, which is unsupported because {reason}; two processes \
                     could hold the same lease, so use another store (see `coordinator move`)"
                );
                Err(ConnectError::Rejected { address, reason })
            }
            Ok((server, id)) if server.is_writable || self.config.accepts_replica => {
                let fingerprint = server.fingerprint;
                let boot = server.boot;
                *self.server.lock() = server;
                Ok(Session { connection, id, server: fingerprint, boot, opened_at: Instant::now() })
            }
            Ok(_) => Err(ConnectError::ReadOnly { address }),
            Err(error) => Err(ConnectError::from_store(address, &error)),
        }
    }

    /// Only the first connection is refused, so a running process keeps its leases. An operator can
    /// still inspect the store, and move a group out of it.
    fn refuses_unsupported(&self) -> bool {
        !self.config.is_inspector && self.server.lock().version.is_empty()
    }

    async fn dial(&self, options: &MySqlConnectOptions) -> sqlx::Result<MySqlConnection> {
        let tls = crate::tls::settings(options);
        let uses_tls = tls.mode != TlsMode::Disable;
        #[cfg(feature = "_tls")]
        if uses_tls && !self.skips_relay.load(Ordering::Relaxed) {
            let relayed = crate::relay::try_connect(options, &tls, &self.config, &self.closer);
            if let Some(connected) = Box::pin(relayed).await {
                return connected;
            }
        }
        let options = crate::tls::for_sqlx(options, &tls).ok_or_else(|| {
            sqlx::Error::Tls("this build can't limit the trusted CAs to `ssl-ca`".into())
        })?;
        record_protection(tls.mode, "the system's CAs");
        let connected = options.connect().await;
        self.skips_relay.store(uses_tls && connected.is_ok(), Ordering::Relaxed);
        connected
    }

    fn explain(&self, error: &sqlx::Error, user: &str) -> ConnectError {
        let address = self.config.address();
        if let Some(reason) = unusable_plugin(error, user) {
            let source = LoginRefused::new(mask_user_in(&reason, user));
            return ConnectError::LoginRefused { address, source };
        }
        if let Some(error) = ServerError::of(error) {
            let reason = mask_user_in(&error.to_string(), user);
            return if error.class() == Class::Login {
                ConnectError::LoginRefused { address, source: LoginRefused::new(reason) }
            } else if matches!(error.class(), Class::MissingDatabase | Class::Privilege) {
                ConnectError::Rejected { address, reason }
            } else {
                self.unreachable(reason)
            };
        }

        let is_tcp = self.config.options.get_socket().is_none();
        let reason = match error {
            _ if needs_encryption(error) => NEEDS_ENCRYPTION.to_owned(),
            sqlx::Error::Configuration(cause) => cause.to_string(),
            sqlx::Error::InvalidArgument(cause) => {
                format!("{cause}; check `ssl-ca`, `ssl-cert` and `ssl-key`")
            }
            sqlx::Error::Tls(cause) => {
                format!("TLS failed: {cause}; check `ssl-mode` and the `rustls` feature")
            }
            sqlx::Error::Io(cause) if cause.kind() == io::ErrorKind::InvalidData => {
                format!("TLS failed: {cause}; check `ssl-ca` and the host name")
            }
            sqlx::Error::Io(cause) if cause.kind() == io::ErrorKind::NotFound && is_tcp => {
                format!("cannot read `ssl-ca`, `ssl-cert` or `ssl-key`: {cause}")
            }
            sqlx::Error::Io(cause) => {
                return self.unreachable(format!("{cause}; check that the server is running"));
            }
            other => return self.unreachable(other.to_string()),
        };
        ConnectError::Rejected { address, reason }
    }

    fn unreachable(&self, reason: String) -> ConnectError {
        ConnectError::Unreachable { address: self.config.address(), reason }
    }
}

async fn read_password(path: PathBuf) -> Result<Credentials, ConnectError> {
    match tokio::fs::read_to_string(&path).await {
        Ok(text) => Ok(Credentials::password(text.trim_end_matches(['\r', '\n']))),
        Err(error) => Err(ConnectError::BadSetting {
            reason: format!("cannot read password_file `{}`: {error}", path.display()),
        }),
    }
}

/// This includes a handshake that we abandon, which the server counts toward `max_connect_errors`.
fn is_refusal(error: &ConnectError) -> bool {
    matches!(error, ConnectError::LoginRefused { .. })
        || matches!(error, ConnectError::Rejected { reason, .. } if reason == NEEDS_ENCRYPTION)
}

/// Returns whether the server asked for the password itself, which sqlx can't send in plaintext.
fn needs_encryption(error: &sqlx::Error) -> bool {
    matches!(error, sqlx::Error::Configuration(cause) if cause.to_string().contains("RSA"))
}
