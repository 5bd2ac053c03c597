//! S12: idle members reuse their copy of an assignment, and still notice when the store loses it.

use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use coordinator_core::{
    AssignmentError, AssignmentStore, Bytes, Group, Keyspace, StoredDocument, async_trait,
};
use coordinator_intercept::{Interceptor, intercept_with};
use coordinator_memory::MemoryStore;
use coordinator_node::{Node, ShardConfig};

use crate::support::fleet::{Log, serve, until};
use crate::support::{Stopwatch, pass, within};

/// Counts the downloads of the keyspace `orders`.
#[derive(Default)]
struct Downloads {
    count: AtomicU32,
    /// Makes the store behave like one that doesn't implement `reload`.
    is_baseline: bool,
    /// Replaces the stored contents, but not their epoch.
    restored: Mutex<Option<Bytes>>,
}

#[async_trait]
impl Interceptor for Downloads {
    async fn load_assignment(
        &self,
        store: &dyn AssignmentStore,
        group: &Group,
        keyspace: &Keyspace,
    ) -> Result<Option<StoredDocument>, AssignmentError> {
        let mut stored = store.load(group, keyspace).await?;
        if keyspace.as_str() == "orders" {
            self.count.fetch_add(1, Ordering::Relaxed);
            if let (Some(stored), Some(restored)) = (&mut stored, &*self.restored.lock().unwrap()) {
                stored.document = restored.clone();
            }
        }
        Ok(stored)
    }

    async fn reload_assignment(
        &self,
        store: &dyn AssignmentStore,
        group: &Group,
        keyspace: &Keyspace,
        cached: &StoredDocument,
    ) -> Result<Option<StoredDocument>, AssignmentError> {
        if self.is_baseline {
            return self.load_assignment(store, group, keyspace).await;
        }
        store.reload(group, keyspace, cached).await
    }
}

async fn start(store: &MemoryStore, is_baseline: bool) -> (Node, Arc<Downloads>) {
    let downloads = Arc::new(Downloads { is_baseline, ..Downloads::default() });
    let backend = intercept_with(store.connect("a"), downloads.clone());
    (Node::builder("test").backend(backend).start().await.unwrap(), downloads)
}

#[tokio::test(start_paused = true)]
async fn an_idle_member_and_its_router_download_nothing() {
    let (node, downloads) = start(&MemoryStore::new(), false).await;
    drop(serve(&node, &Log::default(), ShardConfig::new("orders", 4), Duration::ZERO));
    let router = node.router("orders");
    pass(30.0).await;
    downloads.count.store(0, Ordering::Relaxed);
    pass(100.0).await;
    assert_eq!(downloads.count.load(Ordering::Relaxed), 0);
    assert_eq!(router.owner_of("key").as_ref(), Some(node.id()));
}

#[tokio::test(start_paused = true)]
async fn a_wipe_or_a_rollback_stops_shards_as_quickly_as_without_the_cache() {
    let seconds_to_stop = async |is_wipe: bool, is_baseline: bool| {
        let (store, log) = (MemoryStore::new(), Log::default());
        let (node, _) = start(&store, is_baseline).await;
        let replica = store.replica();
        drop(serve(&node, &log, ShardConfig::new("orders", 4), Duration::ZERO));
        pass(31.0).await;
        assert_eq!(log.held_by(node.id().as_str()).len(), 4);
        if is_wipe {
            store.forget_everything();
        } else {
            store.fail_over(replica);
        }
        let watch = Stopwatch::start();
        within(4.0, until(|| log.held_by(node.id().as_str()).is_empty())).await;
        watch.seconds()
    };
    for is_wipe in [true, false] {
        assert!(seconds_to_stop(is_wipe, false).await <= seconds_to_stop(is_wipe, true).await);
    }
}

#[tokio::test(start_paused = true)]
async fn a_restore_of_other_contents_under_an_equal_epoch_is_noticed() {
    let seconds_to_notice = async |is_baseline: bool| {
        let (store, log) = (MemoryStore::new(), Log::default());
        let (node, downloads) = start(&store, is_baseline).await;
        let service = serve(&node, &log, ShardConfig::new("orders", 1), Duration::ZERO);
        drop(serve(&node, &log, ShardConfig::new("wider", 64), Duration::ZERO));
        let (router, wider) = (node.router("orders"), node.router("wider"));
        pass(31.0).await;
        assert_ne!(router.shard_of("key"), wider.shard_of("key"));

        let assignments = store.connect("operator").assignments.unwrap();
        let other = assignments.load(&"test".into(), &"wider".into()).await.unwrap().unwrap();
        *downloads.restored.lock().unwrap() = Some(other.document);
        store.fail_over(store.replica());
        let watch = Stopwatch::start();
        let error = within(4.0, service).await.unwrap().unwrap_err();
        let seconds = watch.seconds();
        assert!(format!("{error:?}").contains("64"), "{error:?}");
        within(4.0, until(|| router.shard_of("key") == wider.shard_of("key"))).await;
        seconds
    };
    // The cached reader waits for the new identity, which the next heartbeat brings.
    assert!(seconds_to_notice(false).await <= seconds_to_notice(true).await + 0.1);
}
