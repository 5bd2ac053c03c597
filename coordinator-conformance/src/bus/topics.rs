//! Checks that frames reach only their topic's subscribers.

use std::future::poll_fn;
use std::task::Poll;
use std::time::Duration;

use coordinator_core::{ErrorKind, FeedEvent, Frame, MAX_NAME_BYTES, Start, Topic};
use tokio::time::timeout;

use super::client::{Bus, Listener, Short};
use crate::lab::SHORT;
use crate::probe::{odd_names, poll_times};
use crate::report::{Verdict, require_eq, violation};

pub(super) async fn odd_topics_arrive(lab: &Bus) -> Verdict {
    let ann = lab.peer("ann").await?;
    let bob = lab.peer("bob").await?;
    let names = odd_names(MAX_NAME_BYTES);
    let mut feeds = Vec::new();
    for name in &names {
        feeds.push(bob.listen(&[name]).await?);
    }
    let mut sent = Vec::new();
    for name in &names {
        let batch = ann.frames(name, 2);
        ann.publish(&batch).await?;
        sent.push(batch);
    }
    // A frame that leaked from another topic would arrive before this last one.
    for (index, feed) in feeds.iter_mut().enumerate() {
        let last = ann.frames(&names[index], 1);
        ann.publish(&last).await?;
        feed.receives(&sent[index]).await?;
        feed.receives(&last).await?;
    }
    Ok(())
}

pub(super) async fn nothing_arrives_from_other_topics(lab: &Bus) -> Verdict {
    let ann = lab.peer("ann").await?;
    let bob = lab.peer("bob").await?;
    let mut both = bob.listen(&["news", "other"]).await?;
    let mut news = bob.listen(&["news"]).await?;
    let mut other = ann.listen(&["other"]).await?;
    for _ in 0..5 {
        let stray = ann.frames("stray", 2);
        let first = ann.frames("news", 2);
        let second = ann.frames("other", 2);
        let mixed: Vec<_> = [stray, first.clone(), second.clone()].concat();
        ann.publish(&mixed).await?;
        news.receives(&first).await?;
        other.receives(&second).await?;
        both.receives_interleaved(&[first, second].concat()).await?;
    }
    Ok(())
}

pub(super) async fn a_subscription_to_no_topic_gets_nothing(lab: &Bus) -> Verdict {
    let ann = lab.peer("ann").await?;
    let allowed = "`subscribe(&[])` to be `Rejected` or return an empty feed";
    let call = ann.bus.subscribe(&[], Start::Now);
    let mut empty = match lab.within("`subscribe(&[])`", call).await? {
        Ok(feed) => feed,
        Err(error) if error.kind() == ErrorKind::Rejected => return Ok(()),
        Err(error) => return Err(violation(allowed, error)),
    };
    let mut news = ann.listen(&["news"]).await?;
    let batch = ann.frames("news", 1);
    ann.publish(&batch).await?;
    news.receives(&batch).await?;
    match timeout(SHORT, empty.next()).await {
        Ok(Some(FeedEvent::Frame { frame, .. })) => Err(violation(allowed, Short(&frame))),
        Ok(_) | Err(_) => Ok(()),
    }
}

pub(super) async fn a_dropped_subscription_hurts_nobody(lab: &Bus) -> Verdict {
    let ann = lab.peer("ann").await?;
    let bob = lab.peer("bob").await?;
    let mut lasting_feed = bob.listen(&["news"]).await?;
    for _ in 0..5 {
        let dropped_feed = bob.listen(&["news", "other"]).await?;
        let batch = ann.frames("news", 3);
        ann.publish(&batch).await?;
        // Drop the feed while it has unread frames.
        drop(dropped_feed);
        let more = ann.frames("other", 3);
        ann.publish(&more).await?;
        lasting_feed.receives(&batch).await?;
    }
    let mut new_feed = bob.listen(&["news", "other"]).await?;
    let after = [ann.frame("news", "after"), ann.frame("other", "after")];
    ann.publish(&after).await?;
    lasting_feed.receives(&after[..1]).await?;
    new_feed.receives_interleaved(&after).await?;
    Ok(())
}

pub(super) async fn namespaces_do_not_hear_each_other(lab: &Bus) -> Verdict {
    let here = lab.peer("ann").await?;
    let there = lab.peer_on(lab.connect_elsewhere().await?, "ann");
    let mut local = here.listen(&["news"]).await?;
    let mut elsewhere = there.listen(&["news"]).await?;
    let first = here.frames("news", 3);
    here.publish(&first).await?;
    let second = there.frames("news", 3);
    there.publish(&second).await?;
    elsewhere.receives(&second).await?;
    local.receives(&first).await?;
    let last = here.frames("news", 1);
    here.publish(&last).await?;
    local.receives(&last).await
}

pub(super) async fn a_channel_carries_payloads_as_they_are(lab: &Bus) -> Verdict {
    let ann = lab.peer("ann").await?;
    let bob = lab.peer("bob").await?;
    // Channels are shared between namespaces, so use a unique name.
    let name = format!("{}_news", lab.namespace());
    let channel = [Topic::channel_named(&*name)];
    let mut channel_feed = bob.subscribe(channel.to_vec(), Start::Now).await?;
    let numbered = ann.frame(&name, "first");
    let mut first = numbered.clone();
    first.topic = channel[0].clone();
    ann.publish(&[first]).await?;
    if channel_feed.frame("the first frame on the channel").await? == numbered {
        // The store has no channels, so this is an ordinary topic.
        return Ok(());
    }

    let mut topic_feed = bob.listen(&[&name]).await?;
    for text in ["{\"sku\": \"4711\"}", "prices: 5 €", "line\nline"] {
        let mut message = ann.frame(&name, text);
        ann.publish(std::slice::from_ref(&message)).await?;
        topic_feed.receives(std::slice::from_ref(&message)).await?;
        message.topic = channel[0].clone();
        ann.publish(std::slice::from_ref(&message)).await?;
        let frame = channel_feed.frame(&format!("{text:?} from the channel")).await?;
        require_eq("the channel", &frame.topic, &message.topic)?;
        require_eq("the payload on the channel", &frame.payload, &message.payload)?;
    }
    Ok(())
}

pub(super) async fn a_wait_for_a_frame_can_be_dropped(lab: &Bus) -> Verdict {
    let ann = lab.peer("ann").await?;
    let bob = lab.peer("bob").await?;
    let mut feed = bob.listen(&["news"]).await?;
    let sent = ann.frames("news", 40);
    let (first, second) = sent.split_at(20);
    ann.publish(first).await?;
    read_with_cancellation(&mut feed, first).await?;
    // Cancel `next` a few times while no frame is pending.
    for polls in [1, 2, 5] {
        poll_times(feed.feed.next(), polls).await;
    }
    ann.publish(second).await?;
    read_with_cancellation(&mut feed, second).await
}

/// Reads these frames, dropping each `next` future as soon as it returns `Pending`.
async fn read_with_cancellation(feed: &mut Listener<'_>, wanted: &[Frame]) -> Verdict {
    let lab = feed.lab;
    for frame in wanted {
        let mut seen = None;
        let what = format!("frame {} despite canceled `next` calls", frame.sequence);
        lab.eventually(&what, Duration::ZERO, async || {
            let mut next = feed.feed.next();
            let polled = poll_fn(|context| Poll::Ready(next.as_mut().poll(context))).await;
            if let Poll::Ready(event) = polled {
                seen = event;
            }
            Ok(seen.is_some())
        })
        .await?;
        match &seen {
            Some(FeedEvent::Frame { frame: seen, .. }) if seen == frame => {}
            _ => return Err(violation(format!("{:?}", Short(frame)), seen)),
        }
    }
    Ok(())
}
