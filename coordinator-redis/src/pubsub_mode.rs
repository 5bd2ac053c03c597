//! The decision how bus messages spread in a cluster: over plain or over sharded channels.
//! Subscribers of one kind do not receive messages of the other, so there is one decision for all
//! processes, and the store keeps it (U18).
//!
//! The first process decides, by what all primaries support. The others adopt its decision when
//! they connect, and whenever they query the store again. A process that finds the decision missing
//! restores its own; a process that finds another decision adopts it, and reports a disconnection.
//! Until all have done so, some publish where others do not listen. So a disconnection is reported
//! once more when all have, also to subscribers that came meanwhile.

use std::time::Duration;

use coordinator_backend_kit::StoreError;
use tokio::sync::watch;

use crate::client::{PubSubMode, StoreClient};
use crate::config::RedisConfig;
use crate::error::ConnectError;
use crate::guarantees::Settings;

/// After this time, all processes that can reach the store know a decision: each queries the store
/// twice as often.
const SETTLED_AFTER: Duration = Duration::from_mins(2);

/// The mode that this process would choose. `None` outside of a cluster, where there is no choice.
pub(crate) fn preferred(
    client: &StoreClient,
    config: &RedisConfig,
    settings: &Settings,
) -> Option<PubSubMode> {
    client.is_cluster().then(|| {
        if config.sharded && settings.without_spublish().is_none() {
            PubSubMode::Sharded
        } else {
            PubSubMode::Plain
        }
    })
}

/// Parses the store's answer; an empty one means that there is no choice.
pub(crate) fn parse(text: &str) -> Result<PubSubMode, StoreError> {
    if text.is_empty() {
        return Ok(PubSubMode::Plain);
    }
    PubSubMode::parse(text).ok_or_else(|| StoreError::unreadable(text))
}

/// Checks that this process and the servers support the decided mode.
pub(crate) fn check(
    decided: PubSubMode,
    settings: &Settings,
    config: &RedisConfig,
) -> Result<(), ConnectError> {
    let namespace = config.namespace.clone();
    match (decided, settings.without_spublish()) {
        (PubSubMode::Sharded, Some(host)) => Err(ConnectError::NoShardedChannels {
            namespace,
            host: host.to_owned(),
        }),
        (PubSubMode::Sharded, None) if !config.sharded => {
            Err(ConnectError::ShardedChannels { namespace })
        }
        (PubSubMode::Sharded, None) | (PubSubMode::Plain, _) => Ok(()),
    }
}

/// Whether the decision is old enough for all processes to follow it.
pub(crate) fn is_settled(age: Duration) -> bool {
    age >= SETTLED_AFTER
}

/// Follows the decision from now on, whatever this process prefers.
pub(crate) fn adopt(now: &watch::Sender<PubSubMode>, decided: PubSubMode) {
    now.send_if_modified(|now| {
        let is_other = *now != decided;
        if is_other {
            let (before, now) = (now.name(), decided.name());
            tracing::warn!(
                before,
                now,
                "the store has another pub/sub mode (plain or sharded): some messages were missed until now"
            );
        }
        *now = decided;
        is_other
    });
}

/// Reports a disconnection once more: until now, some processes may not have followed the decision.
pub(crate) fn announce_settled(now: &watch::Sender<PubSubMode>) {
    now.send_modify(|_| {});
}
