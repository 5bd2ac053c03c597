//! Adds support for a custom broker by implementing three methods on two traits. Coordinator uses
//! them to provide ordering, gap detection, typed topics, membership and vote-based elections.
//!
//! `cargo run --example custom_bus`
#![allow(clippy::print_stdout, reason = "examples print their results")]

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use coordinator_core::{
    Backend, BusError, ClusterBus, Feed, FeedEvent, Frame, Start, Topic, async_trait,
};
use coordinator_node::{Election, ElectionConfig, Incoming, Node, Quorum};
use tokio::sync::broadcast::{self, error::RecvError};

/// A toy broker client. It delivers every message to every subscriber, and buffers 100 messages.
#[derive(Clone)]
struct Acme {
    sender: broadcast::Sender<(String, Vec<u8>)>,
}

/// The adapter to pass to `Backend::from_bus`.
struct AcmeBus {
    client: Acme,
}

struct AcmeFeed {
    topics: BTreeSet<String>,
    inbox: broadcast::Receiver<(String, Vec<u8>)>,
}

#[async_trait]
impl ClusterBus for AcmeBus {
    async fn publish(&self, batch: &[Frame]) -> Result<(), BusError> {
        for frame in batch {
            let message = (frame.topic.name().to_owned(), frame.to_bytes().to_vec());
            // Sending fails only if there is no subscriber, which is fine. With a real client,
            // return `BusError::indeterminate` if sending fails.
            self.client.sender.send(message).ok();
        }
        Ok(())
    }

    async fn subscribe(&self, topics: &[Topic], start: Start) -> Result<Box<dyn Feed>, BusError> {
        start.must_be_now()?; // this broker stores no history
        let topics = topics.iter().map(|topic| topic.name().to_owned()).collect();
        let inbox = self.client.sender.subscribe();
        Ok(Box::new(AcmeFeed { topics, inbox }))
    }
}

#[async_trait]
impl Feed for AcmeFeed {
    async fn next(&mut self) -> Option<FeedEvent> {
        loop {
            match self.inbox.recv().await {
                Ok((topic, body)) if self.topics.contains(&topic) => {
                    return Some(FeedEvent::from_bytes(body.into()));
                }
                // Skip other topics. If messages were dropped, the runtime detects the gap.
                Ok(_) | Err(RecvError::Lagged(_)) => {}
                Err(RecvError::Closed) => return None,
            }
        }
    }
}

/// Waits until the node sees `wanted` members. Each node builds its view from the heartbeats it
/// receives, so views may differ.
async fn wait_for_members(node: &Node, wanted: usize) {
    let mut members = node.members();
    while members.current().len() != wanted {
        members.changed().await;
    }
    println!("{} sees {wanted} members", node.id());
}

/// Creates an election that needs two of three votes. The voter list is fixed, so extra processes
/// can't form a second majority.
fn router(node: &Node) -> Election {
    let config = ElectionConfig::new("router")
        .ttl(Duration::from_millis(500))
        .by_vote(Quorum::fixed(["a", "b", "c"]));
    node.election(config)
}

const NEWS: Topic<String> = Topic::new("news");

#[tokio::main(flavor = "current_thread")]
async fn main() -> anyhow::Result<()> {
    let acme = Acme { sender: broadcast::Sender::new(100) };
    let start = async |name: &str| {
        let backend = Backend::from_bus(AcmeBus { client: acme.clone() });
        Node::builder("edge").member(name).backend(backend).start().await
    };
    let a = start("a").await?;
    let b = start("b").await?;
    let c = start("c").await?;

    let mut news = b.bus().subscribe(&NEWS).others_only().await?;
    for number in 1..=3 {
        a.bus().publish(&NEWS, &format!("message {number}")).await?;
    }
    for number in 1..=3 {
        match news.next().await {
            Some(Incoming::Message(message)) => {
                println!("{}: {}", message.origin, message.payload);
                ensure!(
                    message.payload == format!("message {number}"),
                    "messages arrived out of order"
                );
            }
            other => bail!("expected a message, got {other:?}"),
        }
    }

    // A node that observes an election also votes in it.
    let mut observer = router(&b).observe();
    let _votes = router(&c).observe();
    let term = router(&a).campaign().await?;
    let leader = observer.leader().await.context("the node shut down")?;
    println!("b sees {} as leader", leader.leader);
    ensure!(leader == term.term(), "a and b disagree about the term");
    term.resign().await?;

    wait_for_members(&a, 3).await;
    b.shutdown().await?; // notifies the other members
    wait_for_members(&a, 2).await;
    c.shutdown().await?;
    a.shutdown().await?;
    Ok(())
}
