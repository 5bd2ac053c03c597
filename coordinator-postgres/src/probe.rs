//! A session for `coordinator doctor`, which also works where a backend cannot start.

use std::time::Duration;

use coordinator_core::Guarantees;
use futures_util::future::join_all;

use crate::config::PostgresConfig;
use crate::connections::{dial_control, looks_direct, resolve};
use crate::error::ConnectError;
use crate::liveness_reports::LivenessReports;
use crate::names::Schema;
use crate::session::{Session, Target};
use crate::{guarantees, schema, server_info};

/// A session that is dialled like those of a backend, and prepares nothing. Not a stable API.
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
    /// Found or declared to be direct.
    Direct,
    /// Through a proxy or address translation.
    Translated,
    /// Through a pooler.
    Pooled,
}

impl Probe {
    /// The version of the schema that this build needs.
    pub const SCHEMA_VERSION: i32 = schema::VERSION;

    /// Logs in.
    pub async fn connect(config: PostgresConfig) -> Result<Self, ConnectError> {
        let (config, schema, target) = resolve(config)?;
        Self::dial(config, schema, target).await
    }

    /// Logs in to each host of the URL concurrently, standbys included. Returns the hosts' names with
    /// the results, or nothing if the URL has only one host.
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

    async fn dial(
        config: PostgresConfig,
        schema: Schema,
        target: Target,
    ) -> Result<Self, ConnectError> {
        let (session, options_refused) = dial_control(&target, &config).await?;
        Ok(Self {
            config,
            schema,
            target,
            session,
            options_refused,
        })
    }

    /// Refuses a standby and a server that is too old, as a backend does.
    pub async fn handshake(&self) -> Result<NetworkPath, ConnectError> {
        let info = server_info::handshake(&self.session, &self.target).await?;
        let is_lent = server_info::refuse_pooler(&self.session, &info, &self.target).is_err();
        let looks_direct = looks_direct(&self.session, &info);
        Ok(if self.options_refused || is_lent {
            NetworkPath::Pooled
        } else if self.config.direct.unwrap_or(looks_direct) {
            NetworkPath::Direct
        } else {
            NetworkPath::Translated
        })
    }

    /// Whether a death frees leases with this TTL at once, on a direct path.
    pub fn covers_ttl(&self, ttl: Duration) -> bool {
        LivenessReports::new(&self.config, &self.schema).covers_ttl(ttl)
    }

    /// The guarantees that follow from the server's settings.
    pub async fn guarantees(&self) -> Result<Guarantees, ConnectError> {
        Ok(guarantees::of(&guarantees::probe(&self.session).await?))
    }

    /// The version of the schema. 0: it does not exist.
    pub async fn schema_version(&self) -> Result<i32, ConnectError> {
        schema::version(self.session.client(), &self.schema).await
    }

    /// Returns each row of a query as a JSON object. `{schema}` stands for the schema, and
    /// `{fleet_lock}` for the advisory lock that its processes share.
    pub async fn query(&self, query: &str) -> Result<Vec<String>, ConnectError> {
        let query = self
            .schema
            .sql(query)
            .replace("{fleet_lock}", &self.schema.fleet_lock().to_string());
        let query = format!("select pg_catalog.to_json(answer)::text from ({query}) as answer");
        let rows = self.session.client().query_typed(&query, &[]).await;
        let rows = rows.map_err(|error| ConnectError::failed("read its state", error))?;
        Ok(rows.iter().map(|row| row.get(0)).collect())
    }
}
