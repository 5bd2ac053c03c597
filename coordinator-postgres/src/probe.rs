//! A diagnostic session for `coordinator doctor`, which works even when a backend can't start.

use std::time::Duration;

use coordinator_backend_kit::__private::Precompiled;
use coordinator_core::Guarantees;
use futures_util::future::join_all;
use tokio_postgres::SimpleQueryMessage;

use crate::config::PostgresConfig;
use crate::connections::{DialedControl, dial_control, looks_direct, resolve};
use crate::error::ConnectError;
use crate::liveness_reports::LivenessReports;
use crate::names::Schema;
use crate::session::{Session, Target};
use crate::{guarantees, schema, server_info};

/// A session that connects like a backend but skips all setup. This type is not part of the stable
/// API.
#[derive(Debug)]
pub struct Probe {
    config: PostgresConfig,
    schema: Schema,
    target: Target,
    session: Session,
    options_refused: bool,
}

/// How a session reaches the server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NetworkPath {
    /// The connection was detected or configured as direct.
    Direct,
    /// The connection goes through a proxy or NAT.
    Translated,
    /// The connection goes through a pooler.
    Pooled,
}

impl Probe {
    /// The schema version this build requires.
    pub const SCHEMA_VERSION: i32 = schema::VERSION;
    /// The oldest schema version that can be inspected without migrating it.
    pub const PREVIOUS_SCHEMA_VERSION: i32 = schema::PREVIOUS_VERSION;

    /// Connects to the server and authenticates.
    pub async fn connect(config: PostgresConfig) -> Result<Self, ConnectError> {
        let (config, schema, target) = resolve(config)?;
        Self::dial(config, schema, target).await
    }

    /// Logs in to every host in the URL concurrently, including standbys. Returns each host's name
    /// and result, or an empty list if there is only one host.
    pub async fn connect_each(
        config: PostgresConfig,
    ) -> Result<Vec<(String, Result<Self, ConnectError>)>, ConnectError> {
        let (config, schema, target) = resolve(config)?;
        let hosts = target.params().host_addresses.len();
        if hosts < 2 {
            return Ok(Vec::new());
        }
        let probes = (0..hosts).map(|index| {
            let target = target.with_only_host(index);
            let host = target.hosts_for_display();
            let probe = Self::dial(config.clone(), schema.clone(), target);
            async { (host, probe.await) }
        });
        Ok(join_all(probes).await)
    }

    fn dial(
        config: PostgresConfig,
        schema: Schema,
        target: Target,
    ) -> Precompiled<'static, Result<Self, ConnectError>> {
        Precompiled::new(async move {
            let DialedControl { session, options_refused } = dial_control(&target, &config).await?;
            Ok(Self { config, schema, target, session, options_refused })
        })
    }

    /// Returns the network path. As with a backend, this fails if the server is a standby or too
    /// old.
    pub async fn handshake(&self) -> Result<NetworkPath, ConnectError> {
        let info = server_info::handshake(&self.session, &self.target).await?;
        let is_pooled = server_info::reject_pooler(&self.session, &info, &self.target).is_err();
        let looks_direct = looks_direct(&self.session, &info);
        Ok(if self.options_refused || is_pooled {
            NetworkPath::Pooled
        } else if self.config.direct.unwrap_or(looks_direct) {
            NetworkPath::Direct
        } else {
            NetworkPath::Translated
        })
    }

    /// Returns the version of Pgpool-II, if the session goes through it.
    pub async fn pgpool_version(&self) -> Result<Option<String>, ConnectError> {
        // Postgres itself logs an error for this command, so only send it if there is a middleman.
        let info = server_info::handshake(&self.session, &self.target).await?;
        if looks_direct(&self.session, &info) || !self.session.is_dedicated() {
            return Ok(None);
        }
        let messages = match self.session.client().simple_query("show pool_version").await {
            Ok(messages) => messages,
            Err(error) if error.as_db_error().is_some() => return Ok(None),
            Err(error) => return Err(ConnectError::failed("check for Pgpool-II", error)),
        };
        Ok(messages.iter().find_map(|message| match message {
            SimpleQueryMessage::Row(row) => Some(row.try_get(0).ok()??.to_owned()),
            _ => None,
        }))
    }

    /// Returns whether crash detection covers this TTL on a direct path.
    pub fn covers_ttl(&self, ttl: Duration) -> bool {
        LivenessReports::new(&self.config, &self.schema).covers_ttl(ttl)
    }

    /// Returns the guarantees that the server's settings provide.
    pub async fn guarantees(&self) -> Result<Guarantees, ConnectError> {
        Ok(guarantees::of(&guarantees::probe(&self.session).await?))
    }

    /// Returns the schema version, or 0 if the schema doesn't exist.
    pub async fn schema_version(&self) -> Result<i32, ConnectError> {
        schema::version(self.session.client(), &self.schema).await
    }

    /// Returns whether the schema has tables, but not Coordinator's.
    pub async fn has_other_tables(&self) -> Result<bool, ConnectError> {
        schema::has_other_tables(self.session.client(), &self.schema).await
    }

    /// Returns each row of a query as a JSON object. `{schema}` stands for the schema, and
    /// `{fleet_lock}` for the advisory lock that its processes share.
    pub async fn query(&self, query: &str) -> Result<Vec<String>, ConnectError> {
        let query =
            self.schema.sql(query).replace("{fleet_lock}", &self.schema.fleet_lock().to_string());
        let query = format!("select pg_catalog.to_json(answer)::text from ({query}) as answer");
        let rows = self
            .session
            .client()
            .query_typed(&query, &[])
            .await
            .map_err(|error| ConnectError::failed("run a diagnostic query", error))?;
        Ok(rows.iter().map(|row| row.get(0)).collect())
    }
}
