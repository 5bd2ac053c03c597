//! U37: the position that a consumer saves before its first message.

use coordinator_memory::MemoryStore;

use super::{ORDERS, durable, next, own, publish, run_consumer};

/// U37.
#[tokio::test(start_paused = true)]
async fn only_messages_that_expire_after_the_first_start_are_a_gap() {
    let store = MemoryStore::new();
    let publisher = durable(&store, "publisher").await;
    publish(&publisher, &["too early"]).await;
    store.expire_messages();
    for _ in 0..2 {
        assert!(run_consumer(&store).await.is_empty());
    }
    publish(&publisher, &["expired"]).await;
    store.expire_messages();
    publish(&publisher, &["kept"]).await;
    assert_eq!(run_consumer(&store).await, ["gap: retention", "kept"]);
}

#[tokio::test(start_paused = true)]
async fn a_first_message_that_expires_while_its_handler_fails_is_a_gap() {
    let store = MemoryStore::new();
    let a = durable(&store, "a").await;
    let (_shards, shard) = own(&a, 1).await;
    publish(&a, &["1"]).await;
    assert_eq!(next(&mut shard.consume(&ORDERS).await.unwrap()).await.unwrap(), "1");
    store.expire_messages();
    assert_eq!(next(&mut shard.consume(&ORDERS).await.unwrap()).await.unwrap(), "gap: retention");
}
