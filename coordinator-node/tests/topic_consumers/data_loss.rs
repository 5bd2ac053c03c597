//! U32: the gap for a checkpoint that vanished with the messages.

use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex};

use coordinator_intercept::{Action, Call, intercept};
use coordinator_memory::MemoryStore;
use coordinator_node::{Backend, Incoming, Node, PinTarget, ShardConfig};

use super::{ORDERS, durable, next, own, publish, remaining};
use crate::support::pass;

/// What the members have received, as "MEMBER ITEM".
#[derive(Clone, Default)]
struct Received(Arc<Mutex<Vec<String>>>);

impl Received {
    fn consume(&self, node: &Node, name: &'static str) {
        let received = self.0.clone();
        tokio::spawn(node.sharding(ShardConfig::new("shipping", 1)).run(async move |shard| {
            let mut orders = shard.consume(&ORDERS).await?;
            while let Some(incoming) = orders.next().await? {
                received.lock().unwrap().push(match incoming {
                    Incoming::Message(order) => format!("{name} {}", order.payload),
                    Incoming::Gap(gap) => format!("{name} {} {}", gap.cause, gap.topic.unwrap()),
                    Incoming::Malformed(bad) => panic!("{bad:?}"),
                });
            }
            Ok(())
        }));
    }

    /// Waits out any quarantine, and returns what has arrived since the last call.
    async fn take(&self) -> Vec<String> {
        pass(120.0).await;
        std::mem::take(&mut self.0.lock().unwrap())
    }
}

/// Starts two members, of which `a` has handled a message and `b` has never owned the shard.
async fn two_members(store: &MemoryStore) -> (Node, Node, Received) {
    let received = Received::default();
    let a = durable(store, "a").await;
    received.consume(&a, "a");
    publish(&a, &["1"]).await;
    pass(5.0).await;
    let b = durable(store, "b").await;
    received.consume(&b, "b");
    assert_eq!(received.take().await, ["a 1"]);
    (a, b, received)
}

/// U32.
#[tokio::test(start_paused = true)]
async fn a_member_that_never_owned_the_shard_reports_the_loss() {
    let store = MemoryStore::new();
    let (a, b, received) = two_members(&store).await;
    store.link("a").cut();
    publish(&b, &["lost"]).await;
    store.forget_everything();
    assert_eq!(received.take().await, ["b log-reset orders"]);
    publish(&b, &["2"]).await;
    assert_eq!(received.take().await, ["b 2"]);

    // `a` sees the loss too, but finds a position.
    store.link("a").heal();
    b.shutdown().await.unwrap();
    publish(&a, &["3"]).await;
    assert_eq!(received.take().await, ["a 3"]);
}

/// U32.
#[tokio::test(start_paused = true)]
async fn a_reset_after_a_loss_gives_no_gap_on_either_member() {
    let store = MemoryStore::new();
    let (a, b, received) = two_members(&store).await;
    store.link("b").cut();
    store.forget_everything();
    // The open subscription reports the loss, and so does the next grant.
    assert_eq!(received.take().await, ["a log-reset orders"; 2]);
    store.link("b").heal();
    publish(&a, &["2"]).await;
    assert_eq!(received.take().await, ["a 2"]);

    store.expire_messages();
    a.placement().reset_checkpoints("shipping", None, None).await.unwrap();
    assert!(received.take().await.is_empty());
    b.placement().pin("shipping", 0, PinTarget::Member("b".into())).await.unwrap();
    assert!(received.take().await.is_empty());
    publish(&b, &["3"]).await;
    assert_eq!(received.take().await, ["b 3"]);

    store.link("b").cut();
    store.forget_everything();
    assert_eq!(received.take().await, ["a log-reset orders"]);
}

#[tokio::test(start_paused = true)]
async fn a_reset_before_a_loss_does_not_hide_it() {
    let store = MemoryStore::new();
    let (a, _b, received) = two_members(&store).await;
    store.expire_messages();
    a.placement().reset_checkpoints("shipping", None, None).await.unwrap();
    assert!(received.take().await.is_empty());
    let replica = store.replica();
    publish(&a, &["2"]).await;
    assert_eq!(received.take().await, ["a 2"]);
    store.link("a").cut();
    store.fail_over(replica);
    assert_eq!(received.take().await, ["b log-reset orders"]);
}

#[tokio::test(start_paused = true)]
async fn a_loss_before_the_node_serves_the_keyspace_gives_no_gap() {
    let store = MemoryStore::new();
    let a = durable(&store, "a").await;
    store.forget_everything();
    pass(120.0).await;
    let (_shards, shard) = own(&a, 1).await;
    publish(&a, &["1"]).await;
    assert_eq!(remaining(&shard).await, ["1"]);
}

#[tokio::test(start_paused = true)]
async fn a_loss_that_the_membership_has_not_noticed_is_reported_until_its_gap_is_handled() {
    let store = MemoryStore::new();
    let Backend { bus, checkpoints, .. } = store.connect_durable("a");
    let backend = Backend { bus, checkpoints, ..MemoryStore::new().connect("a") };
    let a = Node::builder("test").member("a").backend(backend).start().await.unwrap();
    let (_shards, shard) = own(&a, 1).await;
    publish(&a, &["1"]).await;
    assert_eq!(remaining(&shard).await, ["1"]);
    store.forget_everything();
    pass(120.0).await;
    let mut consumer = shard.consume(&ORDERS).await.unwrap();
    assert_eq!(next(&mut consumer).await.unwrap(), "gap: log-reset");
    drop(consumer);
    assert_eq!(remaining(&shard).await, ["gap: log-reset"]);
    publish(&a, &["2"]).await;
    assert_eq!(remaining(&shard).await, ["2"]);
    assert!(remaining(&shard).await.is_empty());
}

/// U32.
#[tokio::test(start_paused = true)]
async fn a_loss_since_the_last_heartbeat_is_reported_to_the_first_consumer() {
    let store = MemoryStore::new();
    let a = durable(&store, "a").await;
    let (_shards, shard) = own(&a, 1).await;
    publish(&a, &["lost"]).await;
    store.forget_everything();
    let mut consumer = shard.consume(&ORDERS).await.unwrap();
    assert_eq!(next(&mut consumer).await.unwrap(), "gap: log-reset");
}

#[tokio::test(start_paused = true)]
async fn a_keyspace_reads_the_clock_once_and_only_on_a_durable_bus() {
    let store = MemoryStore::new();
    for (backend, expected) in [(store.connect("a"), 0), (store.connect_durable("b"), 1)] {
        let reads = Arc::new(AtomicU32::new(0));
        let counted = reads.clone();
        let backend = intercept(backend, move |call| {
            counted.fetch_add(matches!(call, Call::StoreTime(_)).into(), Ordering::Relaxed);
            Action::Forward
        });
        let node = Node::builder("test").backend(backend).start().await.unwrap();
        let owned = own(&node, 8).await;
        pass(120.0).await;
        assert_eq!(reads.load(Ordering::Relaxed), expected);
        drop(owned);
        node.shutdown().await.unwrap();
    }
}
