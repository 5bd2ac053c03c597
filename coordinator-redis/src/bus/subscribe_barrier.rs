//! Tracks markers, the messages a process sends itself to find where a subscription starts.
//!
//! On a single server, all subscriptions share one marker channel. In a cluster, each channel has a
//! marker channel with the same hash tag. Both channels are then on the same node and connection,
//! so the marker arrives after everything published earlier (U17).

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use coordinator_backend_kit::Mutex;
use tokio::sync::oneshot;

use crate::names::Names;

/// Runs when the last expected marker arrives.
pub(super) type OnReady = Box<dyn FnOnce() + Send>;

/// This process's marker channels, and the subscriptions waiting for markers.
pub(super) struct SubscribeBarrier {
    markers: MarkerChannels,
    pending: Mutex<PendingRounds>,
}

#[derive(Debug)]
enum MarkerChannels {
    /// One channel for all subscriptions.
    Shared(Bytes),
    /// One channel per hash tag, named with this suffix.
    PerTopic(String),
}

#[derive(Default)]
struct PendingRounds {
    last: u64,
    rounds: BTreeMap<u64, Round>,
}

/// The markers one subscription is waiting for.
struct Round {
    /// The channels whose markers have not arrived yet.
    missing: BTreeSet<Bytes>,
    on_ready: OnReady,
    done: oneshot::Sender<()>,
}

impl SubscribeBarrier {
    /// Picks random channel names, unique to this process.
    pub(super) fn new(names: &Names, is_cluster: bool) -> Self {
        let random = rand::random();
        let markers = if is_cluster {
            MarkerChannels::PerTopic(Names::marker_suffix(random))
        } else {
            MarkerChannels::Shared(names.own_channel(random))
        };
        Self { markers, pending: Mutex::default() }
    }

    /// Returns the permanently subscribed marker channel, or `None` in a cluster.
    pub(super) fn shared_channel(&self) -> Option<&Bytes> {
        match &self.markers {
            MarkerChannels::Shared(channel) => Some(channel),
            MarkerChannels::PerTopic(_) => None,
        }
    }

    /// Returns the marker channels to subscribe to along with `channels`.
    pub(super) fn marker_channels(&self, channels: &BTreeSet<Bytes>) -> BTreeSet<Bytes> {
        match &self.markers {
            MarkerChannels::Shared(_) => BTreeSet::new(),
            MarkerChannels::PerTopic(suffix) => {
                channels.iter().map(|channel| Names::marker_channel(channel, suffix)).collect()
            }
        }
    }

    pub(super) fn is_marker_channel(&self, channel: &Bytes) -> bool {
        match &self.markers {
            MarkerChannels::Shared(own) => own == channel,
            MarkerChannels::PerTopic(suffix) => channel.ends_with(suffix.as_bytes()),
        }
    }

    /// Starts a round, which completes when a marker with the returned number has arrived on every
    /// channel.
    pub(super) fn add(
        &self,
        channels: &BTreeSet<Bytes>,
        on_ready: OnReady,
    ) -> (u64, oneshot::Receiver<()>) {
        let (done, received) = oneshot::channel();
        let mut pending = self.pending.lock();
        pending.last += 1;
        let number = pending.last;
        let round = Round { missing: channels.clone(), on_ready, done };
        pending.rounds.insert(number, round);
        (number, received)
    }

    /// Records a marker, ignoring duplicates. If it completes a round, calls the round's `on_ready`
    /// and then `last`.
    pub(super) fn marker_received(&self, channel: &Bytes, payload: &[u8], last: impl FnOnce()) {
        let Ok(number) = payload.try_into().map(u64::from_be_bytes) else {
            return;
        };
        let round = self.pending.lock().finish(number, channel);
        if let Some(Round { on_ready, done, .. }) = round {
            on_ready();
            last();
            done.send(()).ok();
        }
    }

    pub(super) fn forget(&self, number: u64) {
        self.pending.lock().rounds.remove(&number);
    }

    /// Fails all pending rounds, because their markers may have been lost.
    pub(super) fn clear(&self) {
        self.pending.lock().rounds.clear();
    }
}

impl PendingRounds {
    /// Removes and returns the round if this was its last marker.
    fn finish(&mut self, number: u64, channel: &Bytes) -> Option<Round> {
        let missing = &mut self.rounds.get_mut(&number)?.missing;
        missing.remove(channel);
        if missing.is_empty() { self.rounds.remove(&number) } else { None }
    }
}

/// Encodes a marker's payload.
pub(super) fn marker(number: u64) -> Bytes {
    Bytes::copy_from_slice(&number.to_be_bytes())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;

    fn channels(names: &Names, topics: &[&str]) -> BTreeSet<Bytes> {
        let tags = topics.iter().map(|topic| names.tag(topic));
        tags.map(|tag| tag.key("bus", "")).collect()
    }

    fn counted() -> (Arc<AtomicUsize>, OnReady) {
        let count = Arc::new(AtomicUsize::new(0));
        let counted = count.clone();
        let on_ready = move || {
            counted.fetch_add(1, Ordering::Relaxed);
        };
        (count, Box::new(on_ready))
    }

    #[test]
    fn a_cluster_uses_one_marker_channel_per_hash_tag() {
        let names = Names::new("ns").unwrap();
        let barrier = SubscribeBarrier::new(&names, true);
        let topics = channels(&names, &["a", "b}"]);
        let marker_channels = barrier.marker_channels(&topics);
        let tags = ["{ns:a}:echo:", "{ns:b%7D}:echo:"];
        assert_eq!((marker_channels.len(), barrier.shared_channel()), (2, None));
        for (channel, tag) in marker_channels.iter().zip(tags) {
            assert!(channel.starts_with(tag.as_bytes()), "{channel:?}");
            assert!(
                barrier.is_marker_channel(channel)
                    && !SubscribeBarrier::new(&names, true).is_marker_channel(channel)
            );
        }
        assert!(!topics.iter().any(|topic| barrier.is_marker_channel(topic)));
    }

    #[test]
    fn a_single_server_uses_one_marker_channel() {
        let names = Names::new("ns").unwrap();
        let barrier = SubscribeBarrier::new(&names, false);
        assert!(barrier.marker_channels(&channels(&names, &["a"])).is_empty());
        assert!(barrier.shared_channel().is_some_and(|own| barrier.is_marker_channel(own)));
    }

    /// A duplicate marker must not count toward another channel.
    #[test]
    fn the_callback_runs_once_after_the_last_marker() {
        let names = Names::new("ns").unwrap();
        let barrier = SubscribeBarrier::new(&names, true);
        let marker_channels = barrier.marker_channels(&channels(&names, &["a", "b"]));
        let (count, on_ready) = counted();
        let (number, mut received) = barrier.add(&marker_channels, on_ready);
        let (first, last) = (marker_channels.first().unwrap(), marker_channels.last().unwrap());
        barrier.marker_received(first, &marker(number), || {});
        barrier.marker_received(first, &marker(number), || {});
        assert_eq!(count.load(Ordering::Relaxed), 0);
        for _ in 0..2 {
            barrier.marker_received(last, &marker(number), || {});
            assert_eq!(count.load(Ordering::Relaxed), 1);
        }
        assert_eq!(received.try_recv(), Ok(()));
    }

    #[test]
    fn a_cleared_round_never_runs_its_callback() {
        let names = Names::new("ns").unwrap();
        let barrier = SubscribeBarrier::new(&names, false);
        let own = BTreeSet::from([barrier.shared_channel().unwrap().clone()]);
        let (count, on_ready) = counted();
        let (number, mut received) = barrier.add(&own, on_ready);
        barrier.clear();
        barrier.marker_received(own.first().unwrap(), &marker(number), || {});
        assert_eq!(count.load(Ordering::Relaxed), 0);
        assert_eq!(received.try_recv(), Err(oneshot::error::TryRecvError::Closed));
    }
}
