//! Checks how the bus handles slow subscribers.

use std::time::Duration;

use coordinator_core::{FeedEvent, Frame};
use tokio::time::{Instant, timeout};

use super::client::{Bus, Listener, Short};
use crate::report::{Stop, Verdict, require, violation};

/// How long a feed must be idle before it is considered drained.
const QUIET: Duration = Duration::from_millis(500);
const FLOOD: usize = 3_000;
const BATCH: usize = 20;

pub(super) async fn a_slow_feed_holds_up_nobody(lab: &Bus) -> Verdict {
    let ann = lab.peer("ann").await?;
    let bob = lab.peer("bob").await?;
    let cid = lab.peer("cid").await?;
    // Leave a feed unread on each connection, including the reader's and the publisher's.
    let _unread =
        [cid.listen(&["news"]).await?, bob.listen(&["news"]).await?, ann.listen(&["news"]).await?];
    let mut active_feed = bob.listen(&["news"]).await?;
    for _ in 0..FLOOD / BATCH {
        let batch = ann.frames("news", BATCH);
        ann.publish(&batch).await?;
        active_feed.receives(&batch).await?;
    }
    Ok(())
}

pub(super) async fn what_a_slow_feed_misses_is_seen(lab: &Bus) -> Verdict {
    let ann = lab.peer("ann").await?;
    let bob = lab.peer("bob").await?;
    let mut slow_feed = bob.listen(&["news"]).await?;
    let large = vec![b'x'; ann.bus.capabilities().payload_limit.unwrap_or(4_000).min(4_000)];
    for _ in 0..FLOOD / BATCH {
        let batch: Vec<_> = (0..BATCH).map(|_| ann.frame("news", large.clone())).collect();
        ann.publish(&batch).await?;
    }

    let mut last_sequence = 0;
    let mut markers = Vec::new();
    let began = Instant::now();
    // Draining can be slow, so the timeout doesn't apply to the first few markers.
    while markers.len() < 5 || began.elapsed() <= lab.patience() {
        let marker = ann.frame("news", "marker");
        ann.publish(std::slice::from_ref(&marker)).await?;
        markers.push(marker);
        if read_until_marker(&mut slow_feed, &mut last_sequence, &markers).await? {
            return Ok(());
        }
    }
    Err(violation(slow_feed.to_yield("new frames after the backlog was read"), "nothing"))
}

/// Reads until a marker arrives. Returns `false` if the feed goes idle first, because the markers
/// were delayed or dropped by a full queue.
async fn read_until_marker(
    slow_feed: &mut Listener<'_>,
    last_sequence: &mut u64,
    markers: &[Frame],
) -> Result<bool, Stop> {
    while let Ok(event) = timeout(QUIET, slow_feed.feed.next()).await {
        match event {
            Some(FeedEvent::Frame { frame, .. }) => {
                // The markers are sent last, so any loss shows up as a skipped sequence number.
                let wanted = format!("a sequence number above {last_sequence}");
                require(
                    frame.sequence > *last_sequence,
                    slow_feed.to_yield(&wanted),
                    Short(&frame),
                )?;
                *last_sequence = frame.sequence;
                if markers.contains(&frame) {
                    return Ok(true);
                }
            }
            Some(FeedEvent::Gap(_)) => {}
            Some(FeedEvent::Malformed(_) | FeedEvent::Disconnected | FeedEvent::Connected)
            | None => return Err(violation(slow_feed.to_yield("a frame or a gap"), event)),
        }
    }
    Ok(false)
}
