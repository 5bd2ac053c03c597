//! The two kinds of pub/sub channels in a cluster.

use bytes::Bytes;
use tokio::sync::watch;

/// Plain and sharded channels are independent, even if they have the same name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum PubSubMode {
    /// `PUBLISH`, which broadcasts to every node.
    Plain,
    /// `SPUBLISH` (Redis 7), which reaches only the nodes serving the channel's slot.
    Sharded,
}

/// Watches the current mode. Any notification, even with an unchanged value, means that other
/// processes may have been using a different mode.
pub(crate) type PubSubModeReceiver = watch::Receiver<PubSubMode>;

impl PubSubMode {
    /// Returns the name stored in Redis.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Plain => "plain",
            Self::Sharded => "sharded",
        }
    }

    pub(crate) fn parse(name: &str) -> Option<Self> {
        [Self::Plain, Self::Sharded].into_iter().find(|mode| mode.name() == name)
    }

    pub(crate) fn publish_command(self) -> &'static str {
        match self {
            Self::Plain => "PUBLISH",
            Self::Sharded => "SPUBLISH",
        }
    }

    /// Builds a publish command for each `(channel, payload)` pair.
    pub(super) fn publish_commands(self, batch: Vec<(Bytes, Bytes)>) -> Vec<Vec<Bytes>> {
        batch
            .into_iter()
            .map(|(channel, payload)| vec![self.publish_command().into(), channel, payload])
            .collect()
    }

    /// Returns a receiver that always holds this mode.
    pub(crate) fn fixed(self) -> PubSubModeReceiver {
        let (_, receiver) = watch::channel(self);
        receiver
    }
}
