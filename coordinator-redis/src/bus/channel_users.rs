//! Keeps each channel of a listener subscribed as long as a feed uses it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use coordinator_backend_kit::{Mutex, StoreError};
use futures_util::future::try_join_all;

use crate::client::{Confirmation, SubscriptionControl, has_failed};

/// The channels that the user may no longer receive.
pub(super) type DeniedChannels = Arc<Mutex<BTreeSet<Bytes>>>;

/// Counts the subscriptions that use each channel.
pub(super) struct ChannelUsers {
    /// Commands are queued under the lock of `channels`, so that they keep the order of the counts.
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
        Arc::new(Self {
            control,
            channels: Mutex::default(),
            denied,
        })
    }

    /// Returns when the server has confirmed all channels, and fails if it refuses one. Cancel safe.
    pub(super) async fn subscribe(
        self: &Arc<Self>,
        channels: BTreeSet<Bytes>,
    ) -> Result<ChannelSubscription, StoreError> {
        let mut confirmations = Vec::new();
        for channel in &channels {
            let mut all = self.channels.lock();
            let usage = all.entry(channel.clone()).or_default();
            usage.users += 1;
            // A denied channel is requested again, so that the caller gets the server's answer.
            let is_denied = self.denied.lock().contains(channel);
            usage
                .confirmation
                .take_if(|known| is_denied || has_failed(known));
            let request = || self.control.subscribe(channel.clone());
            confirmations.push(usage.confirmation.get_or_insert_with(request).clone());
        }
        // Exists before the wait, so that a failed or dropped call releases the channels.
        let owner = self.clone();
        let subscription = ChannelSubscription { channels, owner };
        try_join_all(confirmations).await?;
        Ok(subscription)
    }
}

impl Drop for ChannelSubscription {
    fn drop(&mut self) {
        let mut all = self.owner.channels.lock();
        for channel in &self.channels {
            let Some(usage) = all.get_mut(channel) else {
                continue;
            };
            usage.users -= 1;
            if usage.users == 0 {
                all.remove(channel);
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
    async fn a_channel_stays_until_its_last_user_leaves_or_gives_up() {
        let (client, mut connections) = FakeClient::new();
        let listener = client.listen(PubSubMode::Plain.fixed()).await.unwrap();
        let mut server = connections.recv().await.unwrap();
        let users = ChannelUsers::new(listener.control, DeniedChannels::default());
        let subscribe = |channel| users.subscribe([Bytes::from_static(channel)].into());

        let (first, ()) = tokio::join!(subscribe(b"a"), server.answer("+a", Ok(())));
        let second = subscribe(b"a").now_or_never().expect("it is confirmed");
        drop(first.unwrap());
        assert!(subscribe(b"b").now_or_never().is_none());
        drop(second.unwrap());
        for command in ["+b", "-b", "-a"] {
            server.answer(command, Ok(())).await;
        }
    }
}
