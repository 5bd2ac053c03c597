//! The two kinds of pub/sub channels in a cluster.

use bytes::Bytes;
use tokio::sync::watch;

/// Channels of different kinds are independent, even if they have the same name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum PubSubMode {
    /// Every node receives all messages: `PUBLISH`.
    Plain,
    /// Only the nodes of the channel's slot receive a message: `SPUBLISH`, since Redis 7.
    Sharded,
}

/// The mode in use. A change, even to the same value, means that others may have used another mode
/// until now.
pub(crate) type PubSubModeReceiver = watch::Receiver<PubSubMode>;

impl PubSubMode {
    /// The name that is stored.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Plain => "plain",
            Self::Sharded => "sharded",
        }
    }

    pub(crate) fn parse(name: &str) -> Option<Self> {
        [Self::Plain, Self::Sharded]
            .into_iter()
            .find(|mode| mode.name() == name)
    }

    /// The command to publish with.
    pub(crate) fn publish_command(self) -> &'static str {
        match self {
            Self::Plain => "PUBLISH",
            Self::Sharded => "SPUBLISH",
        }
    }

    /// The commands that publish these (channel, payload) pairs.
    pub(super) fn publish_commands(self, batch: Vec<(Bytes, Bytes)>) -> Vec<Vec<Bytes>> {
        let command = |(channel, payload)| vec![self.publish_command().into(), channel, payload];
        batch.into_iter().map(command).collect()
    }

    /// A receiver whose mode never changes.
    pub(crate) fn fixed(self) -> PubSubModeReceiver {
        watch::channel(self).1
    }
}
