//! Queries the store's name and identity (I1), and checks the user's ACL permissions at startup.

use std::time::Duration;

use bytes::Bytes;
use coordinator_backend_kit::StoreError;

use crate::client::{PubSubMode, StoreClient};
use crate::config::RedisConfig;
use crate::error::ConnectError;
use crate::identity::IdentityCheck;
use crate::names::Names;
use crate::pubsub_mode;
use crate::reply::{Value, flag, part};
use crate::script::{Script, script};
use crate::store_error::{OtherMaxTtl, denied, unusable, with_acl_hint};

static SERVER_INFO: Script = script!(ChecksIdentity, "server_info").reads();

/// Without `INFO`, a script can't tell a promoted replica from the primary that it replaced (I7).
const NO_INFO_IN_SCRIPTS: &str = "scripts must be able to call `INFO` to detect failovers. Redis \
    Cloud and Redis Software don't allow this, so use Redis Open Source, Valkey or Postgres";

/// The reply from `server_info.lua`.
#[derive(Debug)]
pub(crate) struct ServerInfo {
    /// The store's name, which is the same regardless of the address used to connect.
    pub(crate) store: String,
    /// The store identity.
    pub(crate) identity: String,
    /// The time remaining until the quarantine ends.
    pub(crate) quarantine: Duration,
    /// The namespace's pub/sub mode (U18).
    pub(crate) pubsub_mode: PubSubMode,
    pub(crate) pubsub_mode_age: Duration,
    /// Commands the user isn't allowed to run on the namespace's keys or channels.
    denied_commands: Vec<String>,
}

/// The inputs to `server_info.lua`.
pub(crate) struct ServerInfoQuery<'a> {
    pub(crate) names: &'a Names,
    pub(crate) config: &'a RedisConfig,
    pub(crate) identity: &'a IdentityCheck,
    /// The pub/sub mode to use if none is stored, or `None` outside a cluster.
    pub(crate) preferred_mode: Option<PubSubMode>,
}

impl ServerInfoQuery<'_> {
    /// Runs the script. Permissions are checked only if `channels` is not empty.
    pub(crate) async fn run(
        &self,
        client: &StoreClient,
        channels: &[Bytes],
    ) -> Result<ServerInfo, StoreError> {
        let tag = self.names.own_tag();
        let keys = vec![tag.identity(), tag.key("rights", "")];
        let mode = Bytes::from(self.preferred_mode.map_or_default(PubSubMode::name));
        // A tool with default settings must not choose the mode for the fleet.
        let stores_mode = self.config.cleanup || !self.config.sharded;
        let args = [&[mode, flag(stores_mode)], channels].concat();
        parse(&self.identity.eval(client, &SERVER_INFO, keys, args).await?.value)
    }
}

/// Converts a failed query, a `max_ttl` mismatch or missing permissions to a [`ConnectError`].
pub(crate) fn check(
    reply: Result<ServerInfo, StoreError>,
    client: &StoreClient,
    config: &RedisConfig,
) -> Result<ServerInfo, ConnectError> {
    let info = reply.map_err(|error| match error.cause_as() {
        Some(mismatch) => ConnectError::OtherMaxTtl {
            namespace: config.namespace.clone(),
            stored: OtherMaxTtl::stored(mismatch).unwrap_or_default(),
            ours: config.max_ttl,
        },
        None if error.to_string().contains("not allowed from script") => ConnectError::Declined {
            host: client.address(),
            answer: error.to_string(),
            advice: NO_INFO_IN_SCRIPTS,
        },
        None => unusable(&client.address(), error),
    })?;
    if info.denied_commands.is_empty() {
        return Ok(info);
    }
    let denied_commands = info.denied_commands.join(", ");
    let text =
        format!("no permission to run {denied_commands} on the namespace's keys or channels");
    let error = with_acl_hint(denied(text), None, &client.acl_hint);
    Err(unusable(&client.address(), error))
}

pub(crate) fn parse(reply: &Value) -> Result<ServerInfo, StoreError> {
    let parts = reply.list()?;
    let denied_commands = part(parts, 3)?.texts()?;
    Ok(ServerInfo {
        store: part(parts, 0)?.text()?.to_owned(),
        identity: part(parts, 1)?.text()?.to_owned(),
        quarantine: Duration::from_millis(part(parts, 2)?.number()?),
        denied_commands: denied_commands.into_iter().map(str::to_owned).collect(),
        pubsub_mode: pubsub_mode::parse(part(parts, 4)?.text()?)?,
        pubsub_mode_age: Duration::from_millis(part(parts, 5)?.number()?),
    })
}
