//! Checks random calls against a reference model.

use coordinator_core::Frame;

use super::client::{Bus, Listener, Peer};
use crate::random::Random;
use crate::report::Verdict;

const STEPS: usize = 150;
const TOPICS: [&str; 4] = ["a", "b", "ab", "a/b"];
/// The maximum number of unread frames per feed, chosen to be below any queue's capacity.
const MAX_UNREAD: usize = 40;

/// A subscription and the frames it has yet to receive.
struct Subscriber<'a> {
    listener: Listener<'a>,
    topics: Vec<&'static str>,
    unread: Vec<Frame>,
}

struct Run<'a> {
    peers: Vec<Peer<'a>>,
    subscribers: Vec<Subscriber<'a>>,
    random: Random,
}

pub(super) async fn random_calls_match_the_model(lab: &Bus) -> Verdict {
    let mut run = Run {
        peers: vec![lab.peer("ann").await?, lab.peer("bob").await?, lab.peer("cid").await?],
        subscribers: Vec::new(),
        random: lab.random(),
    };
    for _ in 0..STEPS {
        run.step().await?;
    }
    for subscriber in 0..run.subscribers.len() {
        run.catch_up(subscriber).await?;
    }
    Ok(())
}

impl Run<'_> {
    async fn step(&mut self) -> Verdict {
        match self.random.below(10) {
            0 | 1 => self.subscribe().await,
            2 if !self.subscribers.is_empty() => {
                let dropped = self.random.below(self.subscribers.len());
                self.subscribers.swap_remove(dropped);
                Ok(())
            }
            3 | 4 if !self.subscribers.is_empty() => {
                let reader = self.random.below(self.subscribers.len());
                self.catch_up(reader).await
            }
            _ => self.publish().await,
        }
    }

    async fn subscribe(&mut self) -> Verdict {
        let peer = self.random.below(self.peers.len());
        let topic_mask = self.random.next();
        let mut topics: Vec<_> = TOPICS
            .iter()
            .enumerate()
            .filter(|(bit, _)| topic_mask & (1 << bit) != 0)
            .map(|(_, topic)| *topic)
            .collect();
        if topics.is_empty() {
            topics.push(TOPICS[0]);
        }
        let listener = self.peers[peer].listen(&topics).await?;
        self.subscribers.push(Subscriber { listener, topics, unread: Vec::new() });
        Ok(())
    }

    async fn publish(&mut self) -> Verdict {
        let peer = self.random.below(self.peers.len());
        let count = 1 + self.random.below(4);
        let mut batch = Vec::new();
        for _ in 0..count {
            let topic = TOPICS[self.random.below(TOPICS.len())];
            let limit = self.peers[peer].bus.capabilities().payload_limit;
            let size = [0, 1, 30, 9_000][self.random.below(4)].min(limit.unwrap_or(usize::MAX));
            batch.push(self.peers[peer].frame(topic, vec![b'x'; size]));
        }
        self.peers[peer].publish(&batch).await?;
        for subscriber in &mut self.subscribers {
            let received =
                batch.iter().filter(|frame| subscriber.topics.contains(&frame.topic.name()));
            subscriber.unread.extend(received.cloned());
        }
        for subscriber in 0..self.subscribers.len() {
            if self.subscribers[subscriber].unread.len() > MAX_UNREAD {
                self.catch_up(subscriber).await?;
            }
        }
        Ok(())
    }

    async fn catch_up(&mut self, subscriber: usize) -> Verdict {
        let subscriber = &mut self.subscribers[subscriber];
        let unread = std::mem::take(&mut subscriber.unread);
        subscriber.listener.receives_interleaved(&unread).await
    }
}
