//! Checks that frames are delivered intact.

use std::time::Duration;

use coordinator_core::{BusError, Bytes, FrameKind, Topic};

use super::client::Bus;
use crate::probe::bytes_of_all_kinds;
use crate::report::{Stop, Verdict, require_eq};
use crate::second_process::{SecondProcess, is_second, serve};
use crate::skip::Skip;

/// The largest payload to try if the bus declares no limit.
const LARGE: usize = 200_000;

pub(super) async fn a_frame_arrives_as_it_was_sent(lab: &Bus) -> Verdict {
    let ann = lab.peer("ann").await?;
    let bob = lab.peer("bob \u{1F980}").await?;
    let mut feed = bob.listen(&["news"]).await?;
    let max_payload = ann.bus.capabilities().payload_limit.unwrap_or(LARGE);
    for payload in bytes_of_all_kinds() {
        if payload.len() > max_payload {
            continue;
        }
        let frame = ann.frame("news", payload);
        ann.publish(std::slice::from_ref(&frame)).await?;
        feed.receives(&[frame]).await?;
    }

    let mut odd = bob.frame("news", "the rest");
    odd.stream = 3;
    odd.sequence = 1 << 40;
    odd.age = Duration::from_millis(86_400_123);
    let mut beacon = bob.frame("news", Bytes::new());
    beacon.kind = FrameKind::Beacon;
    let batch = [odd, beacon];
    bob.publish(&batch).await?;
    feed.receives(&batch).await
}

pub(super) async fn sizes_around_every_limit_arrive(lab: &Bus) -> Verdict {
    let ann = lab.peer("ann").await?;
    let bob = lab.peer("bob").await?;
    let capabilities = ann.bus.capabilities();
    let max_payload = capabilities.payload_limit.unwrap_or(LARGE);
    let mut limits = vec![1_024, 4_096, 8_000, 16_384, 65_536, LARGE];
    limits.extend(capabilities.inline_limit);
    limits.extend(capabilities.payload_limit);
    let mut sizes: Vec<usize> = limits
        .into_iter()
        .flat_map(|limit| limit.saturating_sub(3)..=limit + 2)
        .chain([0, 1])
        .filter(|size| *size <= max_payload)
        .collect();
    sizes.sort_unstable();
    sizes.dedup();

    let mut feed = bob.listen(&["news"]).await?;
    for size in sizes {
        let plain = ann.frame("news", vec![b'x'; size]);
        // Limits are measured in bytes, so also try a payload of the same size made of two-byte
        // characters.
        let wide = "é".repeat(size / 2) + if size % 2 == 1 { "x" } else { "" };
        let batch = [plain, ann.frame("news", wide)];
        // Queues also have a byte limit, so send the largest frames one at a time to avoid an
        // overflow.
        let chunk_size = if size > LARGE { 1 } else { batch.len() };
        for part in batch.chunks(chunk_size) {
            ann.publish(part).await?;
            feed.receives(part).await?;
        }
    }
    Ok(())
}

pub(super) async fn every_subscriber_gets_each_frame_once(lab: &Bus) -> Verdict {
    let ann = lab.peer("ann").await?;
    let mut feeds = Vec::new();
    for number in 0..4 {
        let peer = lab.peer(&format!("member-{number}")).await?;
        // Subscribe twice on the same connection, the second time with an extra topic.
        feeds.push(peer.listen(&["news"]).await?);
        feeds.push(peer.listen(&["news", "other"]).await?);
    }
    let batch = ann.frames("news", 20);
    ann.publish(&batch).await?;
    // A duplicate would arrive before this last frame.
    let last = ann.frames("news", 1);
    ann.publish(&last).await?;
    for feed in &mut feeds {
        feed.receives(&batch).await?;
        feed.receives(&last).await?;
    }
    Ok(())
}

pub(super) async fn the_publisher_gets_its_own_frames(lab: &Bus) -> Verdict {
    let ann = lab.peer("ann").await?;
    let mut feed = ann.listen(&["news"]).await?;
    for _ in 0..3 {
        let batch = ann.frames("news", 3);
        ann.publish(&batch).await?;
        feed.receives(&batch).await?;
    }
    Ok(())
}

pub(super) async fn a_subscription_is_live_when_it_returns(lab: &Bus) -> Verdict {
    let ann = lab.peer("ann").await?;
    let bob = lab.peer("bob").await?;
    for round in 0..20 {
        // Use a new topic, and one that already has subscribers.
        let fresh = format!("news-{round}");
        let mut feed = bob.listen(&[&fresh, "shared"]).await?;
        let batch = [ann.frame(&fresh, "first"), ann.frame("shared", "first")];
        ann.publish(&batch).await?;
        feed.receives_interleaved(&batch).await?;
    }
    Ok(())
}

pub(super) async fn too_large_a_payload_is_rejected(lab: &Bus) -> Verdict {
    let ann = lab.peer("ann").await?;
    let bob = lab.peer("bob").await?;
    let Some(limit) = ann.bus.capabilities().payload_limit else {
        return Err(Stop::Skip(Skip::NoPayloadLimit));
    };
    let mut feed = bob.listen(&["news", "other"]).await?;
    let before = ann.frames("news", 2);
    ann.publish(&before).await?;
    let mut huge = bob.frame("other", vec![b'x'; limit + 1]);
    for topic in ["other", "news"] {
        huge.topic = Topic::named(topic);
        let batch = [huge.clone()];
        let call = ann.bus.publish(&batch);
        let what = format!("`publish` on {topic} of a payload of {} bytes", limit + 1);
        lab.rejected(&what, call, BusError::kind).await?;
    }
    let after = [ann.frame("news", "after"), ann.frame("news", vec![b'x'; limit])];
    ann.publish(&after).await?;
    feed.receives(&before).await?;
    feed.receives(&after).await
}

pub(super) async fn two_processes_hear_each_other(lab: &Bus) -> Verdict {
    if is_second() {
        let bob = lab.peer("bob").await?;
        let mut feed = bob.listen(&["news"]).await?;
        return serve(async |_, _| {
            let received = feed.frame("the frame from the first process").await?;
            bob.publish(&[bob.frame("echo", received.payload)]).await?;
            Ok(None)
        })
        .await;
    }
    let ann = lab.peer("ann").await?;
    SecondProcess::with(lab, async |second| {
        let mut feed = ann.listen(&["echo"]).await?;
        let batch = ann.frames("news", 1);
        ann.publish(&batch).await?;
        second.submit("echo", 0).await?;
        let echo = feed.frame("the frame from the second process").await?;
        require_eq("the echoed payload", &echo.payload, &batch[0].payload)
    })
    .await
}
