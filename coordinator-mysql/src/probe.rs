//! A diagnostic session for `coordinator doctor`, which works even when a backend can't start.

use std::fmt;

use coordinator_backend_kit::__private::{Closer, Precompiled};
use coordinator_core::ErrorKind;
use sqlx::Executor as _;

use crate::config::MySqlConfig;
use crate::connection::Connection;
use crate::connector::Connector;
use crate::error::{Class, ConnectError, ServerError, classify};
use crate::schema;
use crate::server::{Server, Unsupported};
use crate::statement::{Row, Statement};

/// One session that logs in like a backend, but doesn't read the store.
pub struct Probe {
    config: MySqlConfig,
    server: Server,
    connection: Connection,
}

/// The server's response to a query.
#[derive(Debug)]
pub enum Answer {
    /// Each value as text. `NULL` is empty.
    Rows(Vec<Vec<String>>),
    /// The query waited too long for a lock.
    LockTimeout,
    /// The user lacks a privilege.
    Denied,
    /// Any other error, such as a missing table.
    Refused,
}

impl Probe {
    /// Connects to the server and authenticates.
    pub fn connect(config: MySqlConfig) -> Precompiled<'static, Result<Self, ConnectError>> {
        Precompiled::new(async move {
            let connector = Connector::new(config.clone(), Closer::default());
            let session = connector.connect(|credentials| connector.log_in(credentials)).await?;
            let server = connector.server.lock().clone();
            Ok(Self { config, server, connection: session.connection })
        })
    }

    /// Returns the server's version.
    pub fn version(&self) -> &str {
        &self.server.version
    }

    /// Returns why the server is unsafe to use, if it is.
    pub fn unsupported(&self) -> Option<Unsupported> {
        self.server.unsupported
    }

    /// Returns the prefix of the store's tables.
    pub fn prefix(&self) -> &str {
        &self.config.prefix
    }

    /// Returns the names of the store's tables.
    pub fn tables(&self) -> Vec<String> {
        schema::table_names(&self.config.prefix)
    }

    /// Runs statements in which `{p}` stands for the table prefix. Fails if the connection does.
    pub fn query(&mut self, sql: &str) -> Precompiled<'_, Result<Answer, ConnectError>> {
        let sql = Statement::new(sql.to_owned()).sql(&self.config.prefix);
        Precompiled::new(async move {
            let error = match self.connection.fetch_all(sql).await {
                Ok(rows) => {
                    let rows = rows.into_iter().map(Row).map(Row::into_texts).collect();
                    return Ok(Answer::Rows(rows));
                }
                Err(error) => error,
            };
            match ServerError::of(&error) {
                Some(error) if error.is_lock_timeout() => Ok(Answer::LockTimeout),
                Some(error) if error.class() == Class::Privilege => Ok(Answer::Denied),
                Some(_) => Ok(Answer::Refused),
                None => Err(ConnectError::from_store(
                    self.config.address(),
                    &classify(&error, ErrorKind::Unavailable),
                )),
            }
        })
    }
}

impl Answer {
    /// Returns the rows, if the query succeeded.
    pub fn rows(self) -> Option<Vec<Vec<String>>> {
        match self {
            Self::Rows(rows) => Some(rows),
            Self::LockTimeout | Self::Denied | Self::Refused => None,
        }
    }
}

impl fmt::Debug for Probe {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Probe").field("config", &self.config).finish_non_exhaustive()
    }
}
