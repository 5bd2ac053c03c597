//! Opens connections with the current credentials (P22).

use std::io;

use coordinator_backend_kit::__private::LoginBackoff;
use coordinator_backend_kit::{Credentials, LoginRefused, Mutex, lenient_timeout};
use sqlx::{ConnectOptions as _, MySqlConnection};

use crate::config::MySqlConfig;
use crate::error::{Class, ConnectError, ServerError};
use crate::server::Server;

pub(crate) struct Connector {
    pub(crate) config: MySqlConfig,
    pub(crate) server: Mutex<Server>,
    logins: LoginBackoff<ConnectError>,
}

impl Connector {
    pub(crate) fn new(config: MySqlConfig) -> Self {
        Self {
            config,
            server: Mutex::default(),
            logins: LoginBackoff::default(),
        }
    }

    pub(crate) async fn connect(&self) -> Result<MySqlConnection, ConnectError> {
        self.logins.admit()?;
        let limit = self.config.connect_timeout;
        let opened = lenient_timeout(limit, Box::pin(self.open())).await;
        opened.unwrap_or_else(|_| Err(self.unreachable(format!("timed out after {limit:?}"))))
    }

    async fn open(&self) -> Result<MySqlConnection, ConnectError> {
        let credentials = self.credentials().await;
        let credentials =
            credentials.inspect_err(|error| self.logins.record(Some(error.clone())))?;
        let opened = self.log_in(credentials).await;
        let failure = opened
            .as_ref()
            .err()
            .filter(|it| !matches!(it, ConnectError::Unreachable { .. }));
        self.logins.record(failure.cloned());
        opened
    }

    async fn credentials(&self) -> Result<Option<Credentials>, ConnectError> {
        if let Some(provider) = &self.config.credentials {
            let failed =
                |error| self.unreachable(format!("the credential provider failed: {error}"));
            return provider.get().await.map(Some).map_err(failed);
        }
        let Some(path) = &self.config.password_file else {
            return Ok(None);
        };
        let text =
            tokio::fs::read_to_string(path)
                .await
                .map_err(|error| ConnectError::BadSetting {
                    reason: format!("cannot read password_file `{}`: {error}", path.display()),
                })?;
        Ok(Some(Credentials::password(
            text.trim_end_matches(['\r', '\n']),
        )))
    }

    async fn log_in(
        &self,
        credentials: Option<Credentials>,
    ) -> Result<MySqlConnection, ConnectError> {
        // `Server::set_up` replaces sqlx's session setup. Without the statement cache, sqlx would
        // send small packets back to back, which stall because it doesn't set `TCP_NODELAY`.
        let mut options = self
            .config
            .options
            .clone()
            .pipes_as_concat(false)
            .no_engine_substitution(false)
            .timezone(None)
            .set_names(false)
            .statement_cache_capacity(100)
            .disable_statement_logging();
        if let Some(credentials) = credentials {
            options = options.password(&credentials.password);
            if let Some(user) = &credentials.user {
                options = options.username(user);
            }
        }
        let mut connection = options
            .connect()
            .await
            .map_err(|error| self.explain(&error))?;
        let address = self.config.address();
        match Server::set_up(&mut connection).await {
            Ok(server) if server.is_writable => *self.server.lock() = server,
            Ok(_) => return Err(ConnectError::ReadOnly { address }),
            Err(error) => return Err(ConnectError::from_store(address, &error)),
        }
        Ok(connection)
    }

    fn explain(&self, error: &sqlx::Error) -> ConnectError {
        let address = self.config.address();
        if let Some(error) = ServerError::of(error) {
            let reason = error.to_string();
            return if error.class() == Class::Login {
                ConnectError::LoginRefused {
                    address,
                    source: LoginRefused::new(reason),
                }
            } else if matches!(error.class(), Class::MissingDatabase | Class::Privilege) {
                ConnectError::Rejected { address, reason }
            } else {
                self.unreachable(reason)
            };
        }
        let is_tcp = self.config.options.get_socket().is_none();
        let reason = match error {
            sqlx::Error::Configuration(cause) if cause.to_string().contains("RSA") => {
                "the user's authentication plugin needs an encrypted connection; use TLS, \
                 or enable sqlx's `mysql-rsa` feature"
                    .to_owned()
            }
            sqlx::Error::Configuration(cause) => cause.to_string(),
            sqlx::Error::Tls(cause) => format!(
                "TLS failed: {cause}; check `ssl-mode` and \
             the `tls` feature"
            ),
            sqlx::Error::Io(cause) if cause.kind() == io::ErrorKind::InvalidData => {
                format!("TLS failed: {cause}; check `ssl-ca` and the host name")
            }
            sqlx::Error::Io(cause) if cause.kind() == io::ErrorKind::NotFound && is_tcp => {
                format!("cannot read `ssl-ca`, `ssl-cert` or `ssl-key`: {cause}")
            }
            sqlx::Error::Io(cause) => {
                return self.unreachable(format!(
                    "{cause}; check \
             that the server is running"
                ));
            }
            other => return self.unreachable(other.to_string()),
        };
        ConnectError::Rejected { address, reason }
    }

    fn unreachable(&self, reason: String) -> ConnectError {
        ConnectError::Unreachable {
            address: self.config.address(),
            reason,
        }
    }
}
