//! U36: what a best-effort publisher reads to find the topics that have a consumer.

use std::collections::BTreeSet;
use std::future::ready;
use std::time::Duration;

use coordinator_backend_kit::__private::{MarkCache, until_mark_applies};
use coordinator_backend_kit::{Mutex, StoreError};
use coordinator_core::{Bytes, ErrorKind, Frame, FrameKind, Group, Instance, Topic, scoped};
use tokio::time::sleep;

fn frame(group: &str, kind: &str, name: &str) -> Frame {
    let topic = Topic::named(scoped(&group.into(), kind, name));
    Frame::new(topic, "a".into(), Instance::from_random(1), Bytes::new())
}

#[tokio::test(start_paused = true)]
async fn one_read_covers_a_groups_topics_until_a_new_mark_must_apply() {
    let (cache, reads) = (MarkCache::default(), Mutex::<Vec<Group>>::default());
    let read = |group| {
        reads.lock().push(group);
        ready(Ok(BTreeSet::new()))
    };
    cache.route(&[frame("shop", "vote", "leader")], read).await.unwrap();
    for user in 0..100 {
        cache.route(&[frame("a/%2F", "topic", &user.to_string())], read).await.unwrap();
        sleep(Duration::from_millis(1)).await;
    }
    assert_eq!(*reads.lock(), ["a/%2F".into()]);
    sleep(until_mark_applies(Duration::from_millis(100))).await;
    cache.route(&[frame("a/%2F", "topic", "0")], read).await.unwrap();
    assert_eq!(reads.lock().len(), 2);
}

#[tokio::test]
async fn a_marked_topics_messages_are_stored_and_its_beacons_dropped() {
    let (marked, other) = (frame("shop", "topic", "orders"), frame("bank", "topic", "orders"));
    let beacon = |message: &Frame| {
        let mut beacon = message.clone();
        beacon.kind = FrameKind::Beacon;
        beacon
    };
    let batch = [marked.clone(), other.clone(), beacon(&marked), beacon(&other)];
    let read = |_| ready(Ok([marked.topic.to_string()].into()));
    let routed = MarkCache::default().route(&batch, read).await.unwrap();
    assert_eq!(*routed.best_effort, [other.clone(), beacon(&other)]);
    assert_eq!(routed.stored, [marked]);
}

#[tokio::test]
async fn a_failed_read_means_that_nothing_was_sent() {
    let read = |_| ready(Err(StoreError::indeterminate("timed out")));
    let batch = [frame("shop", "topic", "orders")];
    let error = MarkCache::default().route(&batch, read).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Unavailable);
}
