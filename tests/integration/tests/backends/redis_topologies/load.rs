//! Checks where a subscription starts when its topics are spread across a busy cluster.

use std::collections::BTreeSet;

use coordinator_core::{Feed, FeedEvent, Start, Topic};
use coordinator_harness::redis::shared_cluster;

use crate::redis_topologies::fixture::{client, fresh_name};
use crate::redis_topologies::messages::{bus, frame, next};

/// Enough topics to cover all three nodes.
const TOPICS: usize = 6;
/// Enough messages to keep the subscriber connection busy while a new subscription starts.
const BURST: u64 = 40;
const BYTES: usize = 50_000;
const ROUNDS: u64 = 25;

fn topics() -> Vec<Topic> {
    (0..TOPICS).map(|at| Topic::named(format!("t{at}"))).collect()
}

async fn next_message(feed: &mut Box<dyn Feed>) -> (Topic, u64) {
    match next(feed).await {
        FeedEvent::Frame { frame, .. } => (frame.topic, frame.sequence),
        other => panic!("expected a frame, got {other:?}"),
    }
}

/// U17: a new feed receives only messages published after `subscribe`, even if earlier ones are
/// still in flight from other nodes.
#[tokio::test(flavor = "multi_thread")]
async fn a_new_feed_skips_earlier_messages_from_every_node() {
    let Some(url) = shared_cluster() else { return };
    let client = client();
    let namespace = fresh_name();
    let (publisher, subscriber) =
        (bus(client, &url, &namespace).await, bus(client, &url, &namespace).await);
    let topics = topics();
    let mut first = subscriber.subscribe(&topics, Start::Now).await.expect("a feed");
    let drain = tokio::spawn(async move { while first.next().await.is_some() {} });
    let mut sequence = 0;
    for round in 0..ROUNDS {
        let mut before = Vec::new();
        for _ in 0..BURST {
            sequence += 1;
            let frames = topics.iter().map(|topic| frame(topic, sequence, BYTES));
            before.extend(frames);
        }
        publisher.publish(&before).await.expect("published");
        let mut feed = subscriber.subscribe(&topics, Start::Now).await.expect("a feed");
        sequence += 1;
        let after: Vec<_> = topics.iter().map(|topic| frame(topic, sequence, 1)).collect();
        publisher.publish(&after).await.expect("published");
        let mut received = BTreeSet::new();
        for _ in &topics {
            let (topic, number) = next_message(&mut feed).await;
            assert_eq!(number, sequence, "topic {topic}, round {round}");
            received.insert(topic);
        }
        assert_eq!(received.len(), TOPICS);
    }
    drain.abort();
}
