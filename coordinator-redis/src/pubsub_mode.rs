//! Chooses between plain and sharded pub/sub in a cluster. The two don't interoperate, so the mode
//! is stored in Redis and applies to the whole namespace (U18).
//!
//! The first process picks a mode that every primary supports. Other processes adopt it when they
//! connect and on each periodic check. If the stored mode is missing, a process writes its current
//! mode back. If the stored mode has changed, the process switches and reports a disconnect.
//!
//! Messages can be lost until every process has switched. A second disconnect is therefore reported
//! once the mode has settled, including to subscribers that joined in the meantime.

use std::time::Duration;

use coordinator_backend_kit::StoreError;
use tokio::sync::watch;

use crate::client::{PubSubMode, StoreClient};
use crate::config::RedisConfig;
use crate::error::ConnectError;
use crate::guarantees::Settings;

/// How long it can take for every connected process to adopt a new mode. This is twice the check
/// interval.
const SETTLED_AFTER: Duration = Duration::from_mins(2);

/// Returns this process's preferred mode, or `None` outside a cluster.
pub(crate) fn preferred(
    client: &StoreClient,
    config: &RedisConfig,
    settings: &Settings,
) -> Option<PubSubMode> {
    if !client.is_cluster() {
        return None;
    }
    if config.sharded && settings.without_spublish().is_none() {
        Some(PubSubMode::Sharded)
    } else {
        Some(PubSubMode::Plain)
    }
}

/// Parses the mode from a script reply. The text is empty outside a cluster.
pub(crate) fn parse(text: &str) -> Result<PubSubMode, StoreError> {
    if text.is_empty() {
        return Ok(PubSubMode::Plain);
    }
    PubSubMode::parse(text).ok_or_else(|| StoreError::unreadable(text))
}

/// Checks that this process and all primaries support the namespace's mode.
pub(crate) fn check(
    stored: PubSubMode,
    settings: &Settings,
    config: &RedisConfig,
) -> Result<(), ConnectError> {
    let namespace = config.namespace.clone();
    match (stored, settings.without_spublish()) {
        (PubSubMode::Sharded, Some(host)) => {
            Err(ConnectError::NoShardedChannels { namespace, host: host.to_owned() })
        }
        (PubSubMode::Sharded, None) if !config.sharded => {
            Err(ConnectError::ShardedChannels { namespace })
        }
        (PubSubMode::Sharded, None) | (PubSubMode::Plain, _) => Ok(()),
    }
}

/// Returns whether the mode was set long enough ago for all processes to have adopted it.
pub(crate) fn is_settled(age: Duration) -> bool {
    age >= SETTLED_AFTER
}

/// Switches to the namespace's mode, overriding this process's preference.
pub(crate) fn adopt(mode: &watch::Sender<PubSubMode>, stored: PubSubMode) {
    mode.send_if_modified(|current| {
        let has_changed = *current != stored;
        if has_changed {
            tracing::warn!(
                before = current.name(),
                now = stored.name(),
                "the namespace's pub/sub mode changed; messages may have been missed"
            );
        }
        *current = stored;
        has_changed
    });
}

/// Reports another disconnect, to cover messages from processes that switched late.
pub(crate) fn announce_settled(mode: &watch::Sender<PubSubMode>) {
    mode.send_modify(|_| {});
}
