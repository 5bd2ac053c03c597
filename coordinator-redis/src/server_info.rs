//! The query that a process sends when it connects, and repeats later: the store's name, its
//! identity (I1), and whether the user has the rights that the scripts need.

use std::time::Duration;

use bytes::Bytes;
use coordinator_backend_kit::StoreError;

use crate::client::{PubSubMode, StoreClient};
use crate::config::RedisConfig;
use crate::error::ConnectError;
use crate::guarantees::Settings;
use crate::names::Names;
use crate::pubsub_mode;
use crate::reply::{Value, part};
use crate::script::{Script, script};
use crate::store_error::{OtherMaxTtl, denied, unusable, with_acl_hint};

static OPEN: Script = script!(with_identity_check, [], "open");

/// The store's answer.
#[derive(Debug)]
pub(crate) struct ServerInfo {
    /// The store's name, which does not depend on the address.
    pub(crate) store: String,
    /// The store identity.
    pub(crate) memory: String,
    /// For how long the store grants nothing.
    pub(crate) quarantine: Duration,
    /// How bus messages spread, and the age of that decision (U18).
    pub(crate) pubsub_mode: PubSubMode,
    pub(crate) pubsub_mode_age: Duration,
    /// Commands that the user may not run on the namespace's keys or channels.
    missing: Vec<String>,
}

/// The last arguments of all scripts that check the store identity. `identity.lua` reads them from
/// the last to the first. `store` is the name that the store gets if it has none.
pub(crate) fn identity_args(config: &RedisConfig, settings: &Settings, store: &str) -> [Bytes; 4] {
    let milliseconds = |span: Duration| Bytes::from(span.as_millis().to_string());
    let trusts: &'static [u8] = if config.trust_empty_store { b"1" } else { b"0" };
    [
        milliseconds(config.max_ttl),
        milliseconds(settings.lag()),
        Bytes::from_static(trusts),
        store.to_owned().into(),
    ]
}

/// Queries the store. `preferred` is the pub/sub mode that becomes the decision if there is none;
/// `None` where there is no choice.
pub(crate) async fn query(
    client: &StoreClient,
    names: &Names,
    preferred: Option<PubSubMode>,
    identity_args: [Bytes; 4],
    channels: &[Bytes],
) -> Result<ServerInfo, StoreError> {
    let tag = names.own_tag();
    let keys = vec![tag.identity(), tag.key("rights", "")];
    let preferred = Bytes::from(preferred.map(PubSubMode::name).unwrap_or_default());
    let args = std::iter::once(preferred).chain(channels.iter().cloned());
    let args = args.chain(identity_args).collect();
    parse(&client.eval(&OPEN, keys, args).await?)
}

/// The first query, which also checks the user's rights. `own_channel` is the channel of this
/// process.
pub(crate) async fn handshake(
    client: &StoreClient,
    names: &Names,
    config: &RedisConfig,
    settings: &Settings,
    own_channel: &Bytes,
) -> Result<ServerInfo, ConnectError> {
    let name = format!("{:016x}", rand::random::<u64>());
    let channels = [names.own_tag().channel(), own_channel.clone()];
    let identity_args = identity_args(config, settings, &name);
    let preferred = pubsub_mode::preferred(client, config, settings);
    let answer = query(client, names, preferred, identity_args, &channels).await;
    check(answer, client, config)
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
    })
}
