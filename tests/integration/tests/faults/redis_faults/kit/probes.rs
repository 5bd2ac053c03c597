//! Detects when a subscriber has reconnected.

use anyhow::Context;
use tokio::time::timeout;

use super::{LONG, Member, Tested, got, ms};

/// Publishes consecutive numbers on topic `t`, starting at `first`, until the subscriber receives
/// messages again. Returns the last number once the subscriber has received it.
pub(crate) async fn until_live(
    publisher: &mut Member,
    subscriber: &mut Member,
    first: u64,
) -> Tested<u64> {
    let mut next = first;
    let probes = async {
        // Messages that are published before the subscriber has reconnected are lost.
        while got(subscriber, "t").await.last() < Some(&first) {
            publish(publisher, next).await?;
            next += 1;
            subscriber.listen(ms(50)).await;
        }
        Tested::Ok(())
    };
    let received = timeout(LONG, probes).await;
    received.context("the subscriber receives nothing")??;
    publish(publisher, next).await?;
    subscriber.until(&format!("got t p {next} ")).await?;
    Ok(next)
}

/// Publishes one message and waits for the command to complete, since the test node may run queued
/// commands in any order.
async fn publish(publisher: &mut Member, number: u64) -> Tested {
    publisher.send(&format!("publish t 1 from={number}"))?;
    publisher.until("published t all").await.map(drop)
}
