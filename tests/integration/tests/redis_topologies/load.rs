//! Load test: the starting point of a subscription in a cluster whose topics are on different nodes.

use std::collections::BTreeSet;

use coordinator_core::{Feed, FeedEvent, Start, Topic};
use coordinator_harness::redis::shared_cluster;

use crate::fixture::{client, fresh_name};
use crate::messages::{bus, frame, next};

/// Enough topics to cover all three nodes.
const TOPICS: usize = 6;
/// The burst before a subscription is large enough to keep its listening connection busy for a while.
const BURST: u64 = 40;
const BYTES: usize = 50_000;
const ROUNDS: u64 = 25;

fn topics() -> Vec<Topic> {
    (0..TOPICS)
        .map(|at| Topic::named(format!("t{at}")))
        .collect()
}

async fn next_message(feed: &mut Box<dyn Feed>) -> (Topic, u64) {
    match next(feed).await {
        FeedEvent::Frame { frame, .. } => (frame.topic, frame.sequence),
        other => panic!("a frame, and not {other:?}"),
    }
}

/// U17: a new feed gets the messages published after `subscribe`, and none from before, even if the listening process
/// has not read them yet. The topics are on other nodes than the process's own channel.
#[tokio::test(flavor = "multi_thread")]
async fn a_feed_begins_behind_all_that_was_published_before_it_on_every_node() {
    let Some(url) = shared_cluster() else { return };
    let client = client();
    let namespace = fresh_name();
    let (publisher, subscriber) = (
        bus(client, &url, &namespace).await,
        bus(client, &url, &namespace).await,
    );
    let topics = topics();
    let mut first = subscriber
        .subscribe(&topics, Start::Now)
        .await
        .expect("a feed");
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
        let mut feed = subscriber
            .subscribe(&topics, Start::Now)
            .await
            .expect("a feed");
        sequence += 1;
        let after: Vec<_> = topics
            .iter()
            .map(|topic| frame(topic, sequence, 1))
            .collect();
        publisher.publish(&after).await.expect("published");
        let mut received = BTreeSet::new();
        for _ in &topics {
            let (topic, number) = next_message(&mut feed).await;
            assert_eq!(number, sequence, "of {topic} in round {round}");
            received.insert(topic);
        }
        assert_eq!(received.len(), TOPICS);
    }
    drain.abort();
}
