//! Checks behavior when a connection is lost.

use coordinator_core::FeedEvent;

use super::client::{Bus, Listener, Short};
use crate::report::{Stop, Verdict, require, violation};

pub(super) async fn a_cut_feed_says_so_and_comes_back(lab: &Bus) -> Verdict {
    lab.prepare_cut().await;
    // Bob connects first, so he has connection 0.
    let bob = lab.peer("bob").await?;
    let ann = lab.peer("ann").await?;
    let mut feed = bob.listen(&["news"]).await?;
    let mut unaffected_feed = ann.listen(&["news"]).await?;
    let before = ann.frames("news", 3);
    ann.publish(&before).await?;
    feed.receives(&before).await?;
    unaffected_feed.receives(&before).await?;

    lab.cut(0).await?;
    waits_for(&mut feed, &FeedEvent::Disconnected).await?;
    let lost = ann.frames("news", 3);
    ann.publish(&lost).await?;
    unaffected_feed.receives(&lost).await?;

    lab.heal(0).await?;
    waits_for(&mut feed, &FeedEvent::Connected).await?;
    let after = ann.frames("news", 3);
    ann.publish(&after).await?;
    unaffected_feed.receives(&after).await?;

    let mut last_sequence = before.len();
    // Some frames sent during the outage may arrive. They must be in order, without duplicates.
    loop {
        match feed.event("a frame or a gap").await? {
            FeedEvent::Frame { frame, .. } => {
                let sequence = usize::try_from(frame.sequence).unwrap_or(usize::MAX);
                require(
                    sequence > last_sequence,
                    format!("a sequence number above {last_sequence}"),
                    Short(&frame),
                )?;
                last_sequence = sequence;
                if Some(&frame) == after.last() {
                    break;
                }
            }
            FeedEvent::Gap(_) => {}
            other @ (FeedEvent::Malformed(_) | FeedEvent::Disconnected | FeedEvent::Connected) => {
                return Err(violation(feed.to_yield("a frame or a gap"), other));
            }
        }
    }

    let fresh = ann.frames("news", 2);
    ann.publish(&fresh).await?;
    feed.receives(&fresh).await
}

/// Reads until `wanted` arrives, skipping any frames that were in flight.
async fn waits_for(feed: &mut Listener<'_>, wanted: &FeedEvent) -> Result<(), Stop> {
    loop {
        let allowed = format!("`{wanted:?}`, after any frames and gaps");
        let event = feed.event(&allowed).await?;
        if event == *wanted {
            return Ok(());
        }
        match event {
            FeedEvent::Frame { .. } | FeedEvent::Gap(_) => {}
            other @ (FeedEvent::Malformed(_) | FeedEvent::Disconnected | FeedEvent::Connected) => {
                return Err(violation(feed.to_yield(&allowed), other));
            }
        }
    }
}
