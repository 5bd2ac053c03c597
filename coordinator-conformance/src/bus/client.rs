//! Publishers and subscribers that verify every response from the bus.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::Arc;

use coordinator_core::{
    Bytes, ClusterBus, Feed, FeedEvent, Frame, Instance, MemberId, Start, Topic,
};
use tokio::time::timeout;

use crate::lab::Lab;
use crate::report::{Stop, Verdict, require, violation};

pub(crate) type Bus = Lab<dyn ClusterBus>;

/// A process with a connection to the bus.
pub(crate) struct Peer<'a> {
    pub(crate) lab: &'a Bus,
    pub(crate) bus: Arc<dyn ClusterBus>,
    origin: MemberId,
    instance: Instance,
    sequences: RefCell<BTreeMap<Topic, u64>>,
}

/// Reads a subscription's events in order.
pub(crate) struct Listener<'a> {
    pub(crate) lab: &'a Bus,
    pub(crate) feed: Box<dyn Feed>,
    /// Keeps the connection open, since a bus may close its feeds when it is dropped.
    _bus: Arc<dyn ClusterBus>,
    topics: Vec<Topic>,
    /// Sequence numbers of the frames published before subscribing. These frames may still arrive
    /// (clause 4).
    earlier: BTreeMap<(Instance, Topic), RangeInclusive<u64>>,
}

impl Bus {
    /// Creates a peer on a new connection.
    pub(crate) async fn peer(&self, origin: &str) -> Result<Peer<'_>, Stop> {
        Ok(self.peer_on(self.connect().await?, origin))
    }

    pub(crate) fn peer_on(&self, bus: Arc<dyn ClusterBus>, origin: &str) -> Peer<'_> {
        Peer {
            lab: self,
            bus,
            origin: origin.into(),
            instance: self.instance(),
            sequences: RefCell::default(),
        }
    }
}

impl<'a> Peer<'a> {
    /// Builds this peer's next message on `topic`.
    pub(crate) fn frame(&self, topic: &str, payload: impl Into<Bytes>) -> Frame {
        let topic = Topic::named(topic);
        let mut sequences = self.sequences.borrow_mut();
        let sequence = sequences.entry(topic.clone()).or_default();
        *sequence += 1;
        Frame::new(topic, self.origin.clone(), self.instance, payload.into()).sequence(*sequence)
    }

    /// Builds a batch of small messages on one topic.
    pub(crate) fn frames(&self, topic: &str, count: usize) -> Vec<Frame> {
        (0..count).map(|number| self.frame(topic, format!("{} {number}", self.origin))).collect()
    }

    pub(crate) async fn publish(&self, batch: &[Frame]) -> Verdict {
        for frame in batch {
            let stream = (frame.instance, frame.topic.clone());
            self.lab.published.borrow_mut().insert(stream, frame.sequence);
        }
        let topics: BTreeSet<_> = batch.iter().map(|frame| frame.topic.name()).collect();
        let bytes: usize = batch.iter().map(|frame| frame.payload.len()).sum();
        let what = format!("`publish` of {} frames ({bytes} bytes) on {topics:?}", batch.len());
        self.lab.succeeds(&what, self.bus.publish(batch)).await
    }

    pub(crate) async fn listen(&self, topics: &[&str]) -> Result<Listener<'a>, Stop> {
        self.listen_from(topics, Start::Now).await
    }

    pub(crate) async fn listen_from(
        &self,
        topics: &[&str],
        start: Start,
    ) -> Result<Listener<'a>, Stop> {
        let topics: Vec<Topic> = topics.iter().map(|topic| Topic::named(*topic)).collect();
        self.subscribe(topics, start).await
    }

    pub(crate) async fn subscribe(
        &self,
        topics: Vec<Topic>,
        start: Start,
    ) -> Result<Listener<'a>, Stop> {
        let earlier = self
            .lab
            .published
            .borrow()
            .iter()
            .filter(|((_, topic), _)| matches!(start, Start::Now) && topics.contains(topic))
            .map(|(stream, last)| (stream.clone(), 1..=*last))
            .collect();
        let what = format!("`subscribe` to {:?} from {start:?}", names(&topics));
        let feed = self.lab.succeeds(&what, self.bus.subscribe(&topics, start)).await?;
        Ok(Listener { lab: self.lab, feed, _bus: self.bus.clone(), topics, earlier })
    }
}

fn names(topics: &[Topic]) -> Vec<&str> {
    topics.iter().map(Topic::name).collect()
}

impl Listener<'_> {
    /// Describes the expected events for a failure message.
    pub(crate) fn to_yield(&self, allowed: &str) -> String {
        format!("the feed for {:?} to yield {allowed}", names(&self.topics))
    }

    /// Returns the next event, skipping frames from before the subscription.
    pub(crate) async fn event(&mut self, allowed: &str) -> Result<FeedEvent, Stop> {
        let patience = self.lab.patience();
        let seen = loop {
            match timeout(patience, self.feed.next()).await {
                Ok(Some(FeedEvent::Frame { frame, .. })) if self.is_earlier(&frame) => {}
                Ok(Some(event)) => return Ok(event),
                Ok(None) => break "the end of the feed".to_owned(),
                Err(_) => break format!("nothing within {patience:?}"),
            }
        };
        Err(Stop::Fail { expected: self.to_yield(allowed), seen })
    }

    /// Returns whether `frame` predates the subscription. Such frames must still arrive in order
    /// and without duplicates.
    fn is_earlier(&mut self, frame: &Frame) -> bool {
        let Some(remaining) = self.earlier.get_mut(&(frame.instance, frame.topic.clone())) else {
            return false;
        };
        let is_earlier = remaining.contains(&frame.sequence);
        *remaining = frame.sequence.saturating_add(1)..=*remaining.end();
        is_earlier
    }

    /// Returns the next event, which must be a frame.
    pub(crate) async fn frame(&mut self, allowed: &str) -> Result<Frame, Stop> {
        match self.event(allowed).await? {
            FeedEvent::Frame { frame, .. } => Ok(frame),
            other @ (FeedEvent::Gap(_)
            | FeedEvent::Malformed(_)
            | FeedEvent::Disconnected
            | FeedEvent::Connected) => Err(violation(self.to_yield(allowed), other)),
        }
    }

    /// Requires that the feed yields these frames next, in this order.
    pub(crate) async fn receives(&mut self, wanted: &[Frame]) -> Verdict {
        for frame in wanted {
            let allowed = format!("{:?}", Short(frame));
            let seen = self.frame(&allowed).await?;
            require(seen == *frame, self.to_yield(&allowed), Short(&seen))?;
        }
        Ok(())
    }

    /// Requires that the feed yields these frames next. Order is only checked within each publisher
    /// and topic.
    pub(crate) async fn receives_interleaved(&mut self, wanted: &[Frame]) -> Verdict {
        let mut streams = BTreeMap::<_, Vec<&Frame>>::new();
        for frame in wanted.iter().rev() {
            streams.entry((frame.instance, frame.topic.clone())).or_default().push(frame);
        }
        for _ in wanted {
            let heads = streams.values().filter_map(|stream| stream.last().copied());
            let allowed = format!("one of {:?}", heads.map(Short).collect::<Vec<_>>());
            let seen = self.frame(&allowed).await?;
            let next = streams.get_mut(&(seen.instance, seen.topic.clone())).and_then(Vec::pop);
            require(next == Some(&seen), self.to_yield(&allowed), Short(&seen))?;
        }
        Ok(())
    }
}

/// Formats a frame with its payload truncated.
#[derive(PartialEq)]
pub(crate) struct Short<'a>(pub(crate) &'a Frame);

impl std::fmt::Debug for Short<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self(frame) = self;
        let bytes = frame.payload.len();
        let start = frame.payload.slice(..bytes.min(24));
        write!(
            f,
            "frame {} in stream {} from {} ({}) on {:?}, {:?}, age {:?}, {bytes} bytes: \
             {start:?}",
            frame.sequence,
            frame.stream,
            frame.origin,
            frame.instance,
            frame.topic.name(),
            frame.kind,
            frame.age,
        )
    }
}
