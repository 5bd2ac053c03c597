//! The query that a process sends when it connects, and repeats later: the store's name, its
//! identity (I1), and whether the user has the rights that the scripts need.

use std::time::Duration;

use bytes::Bytes;
use coordinator_backend_kit::StoreError;

use crate::client::{PubSubMode, StoreClient};
use crate::config::RedisConfig;
use crate::error::ConnectError;
use crate::identity::IdentityCheck;
use crate::names::Names;
use crate::pubsub_mode;
use crate::reply::{Value, part};
use crate::script::{Script, script};
use crate::store_error::{OtherMaxTtl, denied, unusable, with_acl_hint};

static OPEN: Script = script!(with_identity_check, [], "open");

/// Without `INFO`, a script can't tell a promoted replica from the primary that it replaced (I7).
const NO_INFO_IN_SCRIPTS: &str = "it doesn't let scripts call `INFO`, which Coordinator needs to detect a failover before it grants a lease; \
     Redis Cloud and Redis Software aren't supported, so use Redis Open Source, Valkey or Postgres";

/// The store's answer.
#[derive(Debug)]
pub(crate) struct ServerInfo {
    /// The store's name, which does not depend on the address.
    pub(crate) store: String,
    /// The store identity.
    pub(crate) memory: String,
    /// For how long the store grants nothing.
    pub(crate) quarantine: Duration,
    /// The namespace's longest TTL.
    pub(crate) max_ttl: Duration,
    /// How bus messages spread, and the age of that decision (U18).
    pub(crate) pubsub_mode: PubSubMode,
    pub(crate) pubsub_mode_age: Duration,
    /// Commands that the user may not run on the namespace's keys or channels.
    missing: Vec<String>,
}

/// Queries the store. `preferred` is the pub/sub mode to use if there is no decision; `None` where
/// there is no choice. With `channels`, also checks the user's privileges.
pub(crate) async fn query(
    client: &StoreClient,
    (names, config): (&Names, &RedisConfig),
    identity: &IdentityCheck,
    preferred: Option<PubSubMode>,
    channels: &[Bytes],
) -> Result<ServerInfo, StoreError> {
    let tag = names.own_tag();
    let keys = vec![tag.identity(), tag.key("rights", "")];
    let preferred = Bytes::from(preferred.map(PubSubMode::name).unwrap_or_default());
    // A tool's default must not decide for the fleet.
    let decides = if config.cleanup || !config.sharded {
        "1"
    } else {
        "0"
    };
    let args = [&[preferred, decides.into()], channels].concat();
    parse(&identity.eval(client, &OPEN, keys, args).await?)
}

/// Refuses another `max_ttl`, and a user who lacks rights.
pub(crate) fn check(
    answer: Result<ServerInfo, StoreError>,
    client: &StoreClient,
    config: &RedisConfig,
) -> Result<ServerInfo, ConnectError> {
    let info = answer.map_err(|error| match error.cause_as() {
        Some(OtherMaxTtl(stored)) => ConnectError::OtherMaxTtl {
            namespace: config.namespace.clone(),
            stored: Duration::from_millis(stored.parse().unwrap_or_default()),
            ours: config.max_ttl,
        },
        None if error.to_string().contains("not allowed from script") => ConnectError::Declined {
            host: client.address(),
            answer: error.to_string(),
            advice: NO_INFO_IN_SCRIPTS,
        },
        None => unusable(&client.address(), error),
    })?;
    if info.missing.is_empty() {
        return Ok(info);
    }
    let missing = info.missing.join(", ");
    let text = format!("it may not run {missing} on keys or to channels of the namespace");
    let error = with_acl_hint(denied(text), None, &client.acl_hint);
    Err(unusable(&client.address(), error))
}

pub(crate) fn parse(answer: &Value) -> Result<ServerInfo, StoreError> {
    let parts = answer.list()?;
    let missing = part(parts, 3)?.texts()?;
    Ok(ServerInfo {
        store: part(parts, 0)?.text()?.to_owned(),
        memory: part(parts, 1)?.text()?.to_owned(),
        quarantine: Duration::from_millis(part(parts, 2)?.number()?),
        missing: missing.into_iter().map(str::to_owned).collect(),
        pubsub_mode: pubsub_mode::parse(part(parts, 4)?.text()?)?,
        pubsub_mode_age: Duration::from_millis(part(parts, 5)?.number()?),
        max_ttl: Duration::from_millis(part(parts, 6)?.number()?),
    })
}
