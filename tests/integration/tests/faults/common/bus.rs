//! B: message ordering and bursts.

use anyhow::Context as _;
use coordinator_core::{FeedEvent, FrameKind, scoped};
use coordinator_node::{Incoming, Node, Start, Topic};
use futures_util::future::try_join_all;
use tokio::time::timeout;

use super::kit::{LONG, LONG_TTL, Member, Sandbox, Store as _, Tested, got};

/// B7: messages from one origin stay in order, whether they are sent whole, in fragments, batched
/// or by reference.
#[tokio::test]
async fn b7_messages_of_all_sizes_keep_their_order() -> Tested {
    for sandbox in Sandbox::each_with_bus().chain(Sandbox::each_durable()) {
        let mut members = [
            Member::start("p", &sandbox.url(), LONG_TTL, &[])?,
            Member::start("s", &sandbox.url(), LONG_TTL, &["subscribe t"])?,
        ];
        members[1].until("subscribed").await?;
        members[0].until("ready").await?;
        // Publish the batches back to back.
        for (number, size) in
            [10, 20_000, 100_000, 10, 9_000, 200_000, 5, 70_000, 8_000].iter().enumerate()
        {
            let first = number * 20;
            members[0].send(&format!("publish t 20 from={first} size={size}"))?;
            members[0].until("published t all, 0 failed").await?;
        }
        members[1].until("got t p 179 ").await?;
        let numbers = got(&mut members[1], "t").await;
        assert_eq!(numbers, (0..180).collect::<Vec<_>>());
    }
    Ok(())
}

/// U8: neither a default subscriber nor the backend's feed drops a burst that it hasn't read yet.
#[tokio::test]
async fn a_burst_of_small_messages_arrives_in_full() -> Tested {
    const BURST: Topic<String> = Topic::new("burst");
    let texts: Vec<_> = (0..20_000).map(|it| format!("{it:0100}")).collect();
    for sandbox in Sandbox::each_with_bus().chain(Sandbox::each_durable().take(1)) {
        let backend = coordinator_node::connect(&sandbox.url()).await?;
        let raw = backend.bus.clone().context("no bus")?;
        let node = Node::builder("g").backend(backend).operator().await?;
        let bus = node.bus();
        let wire = Topic::named(scoped(node.group(), "topic", BURST.name()));
        let mut feed = raw.subscribe(&[wire], Start::Now).await?;
        let mut messages = bus.subscribe(&BURST).await?;
        // A message fails after 5 s in the publisher's queue, so keep that queue short.
        for batch in texts.chunks(1_000) {
            try_join_all(batch.iter().map(|text| bus.publish(&BURST, text))).await?;
        }
        for text in &texts {
            match timeout(LONG, messages.next()).await? {
                Some(Incoming::Message(message)) => assert_eq!(message.payload, *text),
                other => panic!("{sandbox}: expected {text}, got {other:?}"),
            }
        }
        let mut received = 0;
        while received < texts.len() {
            match timeout(LONG, feed.next()).await? {
                Some(FeedEvent::Frame { frame, .. }) => {
                    received += usize::from(frame.kind == FrameKind::Message);
                }
                other => panic!("{sandbox}: after {received} frames, got {other:?}"),
            }
        }
    }
    Ok(())
}
