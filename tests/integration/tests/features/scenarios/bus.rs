//! The message bus.

use anyhow::{Context as _, Result, bail, ensure};
use coordinator_node::{
    Incoming, Message, Node, ShardConfig, ShardEvent, Start, Subscription, Topic,
};
use futures_util::future::try_join_all;

use super::shards::next;
use crate::fleet::{Fleet, stop};

const NEWS: Topic<String> = Topic::new("news");
const COUNT: usize = 100;

/// Every subscriber receives every message once, in order.
pub(crate) async fn live_bus(fleet: &Fleet) -> Result<()> {
    let (a, b) = fleet.pair().await?;
    let mut subscriptions = [a.bus().subscribe(&NEWS).await?, b.bus().subscribe(&NEWS).await?];
    for publisher in [&a, &b] {
        let sent = publish(publisher).await?;
        for subscription in &mut subscriptions {
            let received = receive(subscription, &sent).await?;
            ensure!(received.iter().all(|message| message.origin == *publisher.id()));
        }
    }
    Ok(())
}

/// A late subscriber replays the log, either in full or from a cursor.
pub(crate) async fn durable_bus(fleet: &Fleet) -> Result<()> {
    let (a, b) = fleet.pair().await?;
    let sent = publish(&a).await?;
    stop(&a).await?;
    let mut replay = b.bus().subscribe(&NEWS).start(Start::Oldest).await?;
    let received = receive(&mut replay, &sent).await?;
    let cursor = received[COUNT / 2].cursor.clone().context("the message has no cursor")?;
    let mut resumed = b.bus().subscribe(&NEWS).start(Start::After(cursor)).await?;
    receive(&mut resumed, &sent[COUNT / 2 + 1..]).await.map(drop)
}

/// Each shard receives only its own keys, in order.
pub(crate) async fn sharded_topic(fleet: &Fleet) -> Result<()> {
    let (a, b) = fleet.pair().await?;
    let topic = a.bus().sharded(&NEWS, String::clone);
    let mut shards = a.shards(ShardConfig::new("readers", 2)).await?;
    let mut readers = Vec::new();
    for shard in [next(&mut shards).await?, next(&mut shards).await?] {
        readers.push((shard.subscribe(&topic, Start::Now).await?, shard));
    }
    let sent = publish(&b).await?;
    for (mut events, shard) in readers {
        for expected in sent.iter().filter(|key| shard.owns(key)) {
            let mut event = events.next().await;
            while matches!(event, Some(ShardEvent::Progress(_))) {
                event = events.next().await;
            }
            ensure!(
                matches!(&event, Some(ShardEvent::Message(it)) if it.payload == *expected),
                "expected {expected}, but got {event:?}"
            );
        }
    }
    Ok(())
}

/// Publishes a batch of distinct messages, and returns them.
async fn publish(node: &Node) -> Result<Vec<String>> {
    let messages: Vec<_> = (0..COUNT).map(|number| format!("{} {number}", node.id())).collect();
    try_join_all(messages.iter().map(|message| node.bus().publish(&NEWS, message))).await?;
    Ok(messages)
}

async fn receive(
    subscription: &mut Subscription<String>,
    expected: &[String],
) -> Result<Vec<Message<String>>> {
    let mut received = Vec::new();
    for expected in expected {
        match subscription.next().await {
            Some(Incoming::Message(it)) if it.payload == *expected => received.push(it),
            other => bail!("expected {expected}, but got {other:?}"),
        }
    }
    Ok(received)
}
