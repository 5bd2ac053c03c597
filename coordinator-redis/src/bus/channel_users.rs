//! Reference-counted channel subscriptions.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use coordinator_backend_kit::{Mutex, StoreError};
use futures_util::future::try_join_all;

use crate::client::{Confirmation, SubscriptionControl, has_failed};

/// Channels for which the user's ACL permission has been revoked.
pub(super) type DeniedChannels = Arc<Mutex<BTreeSet<Bytes>>>;

/// Counts the subscriptions that use each channel.
pub(super) struct ChannelUsers {
    /// Send commands while holding the `channels` lock, so that their order matches the count
    /// updates.
    control: SubscriptionControl,
    channels: Mutex<BTreeMap<Bytes, Usage>>,
    denied: DeniedChannels,
}

#[derive(Default)]
struct Usage {
    users: usize,
    confirmation: Option<Confirmation>,
}

/// Keeps channels subscribed until it is dropped.
pub(super) struct ChannelSubscription {
    channels: BTreeSet<Bytes>,
    owner: Arc<ChannelUsers>,
}

impl ChannelUsers {
    pub(super) fn new(control: SubscriptionControl, denied: DeniedChannels) -> Arc<Self> {
        Arc::new(Self { control, channels: Mutex::default(), denied })
    }

    /// Waits for the server to confirm every channel, and fails if it rejects one. Cancel safe.
    pub(super) async fn subscribe(
        self: &Arc<Self>,
        channels: BTreeSet<Bytes>,
    ) -> Result<ChannelSubscription, StoreError> {
        let mut confirmations = Vec::new();
        for channel in &channels {
            let mut usages = self.channels.lock();
            let usage = usages.entry(channel.clone()).or_default();
            usage.users += 1;
            // Retry a denied channel, so that the caller gets an up-to-date result.
            let is_denied = self.denied.lock().contains(channel);
            usage.confirmation.take_if(|confirmation| is_denied || has_failed(confirmation));
            let confirmation =
                usage.confirmation.get_or_insert_with(|| self.control.subscribe(channel.clone()));
            confirmations.push(confirmation.clone());
        }

        // Create the guard before waiting, so that an error or cancellation releases the channels.
        let subscription = ChannelSubscription { channels, owner: self.clone() };
        try_join_all(confirmations).await?;
        Ok(subscription)
    }
}

impl Drop for ChannelSubscription {
    fn drop(&mut self) {
        let mut usages = self.owner.channels.lock();
        for channel in &self.channels {
            let Some(usage) = usages.get_mut(channel) else {
                continue;
            };
            usage.users -= 1;
            if usage.users == 0 {
                usages.remove(channel);
                drop(self.owner.control.unsubscribe(channel.clone()));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;
    use crate::client::tests::fake::FakeClient;
    use crate::client::{Client as _, PubSubMode};

    #[tokio::test(start_paused = true)]
    async fn a_channel_stays_subscribed_until_its_last_user_is_dropped() {
        let (client, mut connections) = FakeClient::new();
        let listener = client.listen(PubSubMode::Plain.fixed()).await.unwrap();
        let mut server = connections.recv().await.unwrap();
        let users = ChannelUsers::new(listener.control, DeniedChannels::default());
        let subscribe = |channel| users.subscribe([Bytes::from_static(channel)].into());

        let (first, ()) = tokio::join!(subscribe(b"a"), server.respond("+a", Ok(())));
        let second =
            subscribe(b"a").now_or_never().expect("the channel should already be confirmed");
        drop(first.unwrap());
        assert!(subscribe(b"b").now_or_never().is_none());
        drop(second.unwrap());
        for command in ["+b", "-b", "-a"] {
            server.respond(command, Ok(())).await;
        }
    }
}
