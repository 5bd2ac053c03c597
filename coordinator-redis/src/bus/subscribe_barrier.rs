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

/// Identifies one subscription's round of markers. Each marker carries this ID as its payload.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct RoundId(u64);

impl RoundId {
    /// Encodes the payload of this round's markers.
    pub(super) fn marker(self) -> Bytes {
        Bytes::copy_from_slice(&self.0.to_be_bytes())
    }

    fn from_marker(payload: &[u8]) -> Option<Self> {
        let bytes = payload.try_into().ok()?;
        Some(Self(u64::from_be_bytes(bytes)))
    }
}

/// This process's marker channels, and the subscriptions waiting for markers.
pub(super) struct SubscribeBarrier {
    marker_channels: MarkerChannels,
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
    last_id: u64,
    rounds: BTreeMap<RoundId, Round>,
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
        let marker_channels = if is_cluster {
            MarkerChannels::PerTopic(Names::marker_suffix(random))
        } else {
            MarkerChannels::Shared(names.own_channel(random))
        };
        Self { marker_channels, pending: Mutex::default() }
    }

    /// Returns the permanently subscribed marker channel, or `None` in a cluster.
    pub(super) fn shared_channel(&self) -> Option<&Bytes> {
        match &self.marker_channels {
            MarkerChannels::Shared(channel) => Some(channel),
            MarkerChannels::PerTopic(_) => None,
        }
    }

    /// Returns the channels that carry the markers for a subscription to `channels`.
    pub(super) fn marker_channels(&self, channels: &BTreeSet<Bytes>) -> BTreeSet<Bytes> {
        match &self.marker_channels {
            MarkerChannels::Shared(shared) => BTreeSet::from([shared.clone()]),
            MarkerChannels::PerTopic(suffix) => {
                channels.iter().map(|channel| Names::marker_channel(channel, suffix)).collect()
            }
        }
    }

    pub(super) fn is_marker_channel(&self, channel: &Bytes) -> bool {
        match &self.marker_channels {
            MarkerChannels::Shared(shared) => shared == channel,
            MarkerChannels::PerTopic(suffix) => channel.ends_with(suffix.as_bytes()),
        }
    }

    /// Starts a round, which completes when its marker has arrived on every marker channel.
    pub(super) fn add(
        &self,
        marker_channels: &BTreeSet<Bytes>,
        on_ready: OnReady,
    ) -> (RoundId, oneshot::Receiver<()>) {
        let (done, completed) = oneshot::channel();
        let mut pending = self.pending.lock();
        pending.last_id += 1;
        let id = RoundId(pending.last_id);
        pending.rounds.insert(id, Round { missing: marker_channels.clone(), on_ready, done });
        (id, completed)
    }

    /// Records a marker, ignoring duplicates. If it completes a round, calls the round's `on_ready`
    /// and then `after_ready`.
    pub(super) fn marker_received(
        &self,
        channel: &Bytes,
        payload: &[u8],
        after_ready: impl FnOnce(),
    ) {
        let Some(id) = RoundId::from_marker(payload) else {
            return;
        };
        let round = self.pending.lock().finish(id, channel);
        if let Some(Round { on_ready, done, .. }) = round {
            on_ready();
            after_ready();
            done.send(()).ok();
        }
    }

    pub(super) fn forget(&self, id: RoundId) {
        self.pending.lock().rounds.remove(&id);
    }

    /// Fails all pending rounds, because their markers may have been lost.
    pub(super) fn clear(&self) {
        self.pending.lock().rounds.clear();
    }
}

impl PendingRounds {
    /// Removes and returns the round if this was its last marker.
    fn finish(&mut self, id: RoundId, channel: &Bytes) -> Option<Round> {
        let missing = &mut self.rounds.get_mut(&id)?.missing;
        missing.remove(channel);
        if missing.is_empty() { self.rounds.remove(&id) } else { None }
    }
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
        let shared = barrier.shared_channel().unwrap();
        let marker_channels = barrier.marker_channels(&channels(&names, &["a", "b"]));
        assert_eq!(marker_channels, BTreeSet::from([shared.clone()]));
        assert!(barrier.is_marker_channel(shared));
    }

    /// A duplicate marker must not count toward another channel.
    #[test]
    fn the_callback_runs_once_after_the_last_marker() {
        let names = Names::new("ns").unwrap();
        let barrier = SubscribeBarrier::new(&names, true);
        let marker_channels = barrier.marker_channels(&channels(&names, &["a", "b"]));
        let (count, on_ready) = counted();
        let (id, mut completed) = barrier.add(&marker_channels, on_ready);
        let (first, last) = (marker_channels.first().unwrap(), marker_channels.last().unwrap());
        barrier.marker_received(first, &id.marker(), || {});
        barrier.marker_received(first, &id.marker(), || {});
        assert_eq!(count.load(Ordering::Relaxed), 0);
        for _ in 0..2 {
            barrier.marker_received(last, &id.marker(), || {});
            assert_eq!(count.load(Ordering::Relaxed), 1);
        }
        assert_eq!(completed.try_recv(), Ok(()));
    }

    #[test]
    fn a_cleared_round_never_runs_its_callback() {
        let names = Names::new("ns").unwrap();
        let barrier = SubscribeBarrier::new(&names, false);
        let marker_channels = barrier.marker_channels(&channels(&names, &["a"]));
        let (count, on_ready) = counted();
        let (id, mut completed) = barrier.add(&marker_channels, on_ready);
        barrier.clear();
        barrier.marker_received(marker_channels.first().unwrap(), &id.marker(), || {});
        assert_eq!(count.load(Ordering::Relaxed), 0);
        assert_eq!(completed.try_recv(), Err(oneshot::error::TryRecvError::Closed));
    }
}
