//! Secrets in errors don't reach the store, and those that are already there aren't shown.

use coordinator_core::{Position, ShardId, StoredCheckpoint};
use coordinator_memory::MemoryStore;
use coordinator_node::__private::failure_reports;
use coordinator_node::{FencingToken, ScheduleState, ShardConfig};

use super::fleet::{export, import, operator};
use crate::support::{node, pass};

const KEYSPACES: [&str; 2] = ["schedule/job", "coordinator:failures"];

/// Runs a schedule and a shard that fail with `error`, and returns the node's health report.
async fn fail_with(store: &MemoryStore, error: &str) -> String {
    let node = node(store, "a").await;
    let text = error.to_owned();
    tokio::spawn(node.schedule("job", "*/10 * * * * *").run(move |_| {
        let error = text.clone();
        async move { Err(error.into()) }
    }));
    let text = error.to_owned();
    let sharding = node.sharding(ShardConfig::new("orders", 1));
    tokio::spawn(sharding.run(async move |_| Err(text.clone().into())));
    pass(25.0).await;
    let health = format!("{:?}", node.health());
    node.shutdown().await.unwrap();
    health
}

async fn stored(store: &MemoryStore, keyspace: &str) -> (ShardId, FencingToken, String) {
    let checkpoints = store.connect("reader").checkpoints.unwrap();
    let mut all = checkpoints.list(&"test".into(), &keyspace.into()).await.unwrap();
    let (shard, stored) = all.pop_first().unwrap();
    (shard, stored.fence, stored.position.unwrap().to_string())
}

#[tokio::test(start_paused = true)]
async fn errors_are_redacted_before_they_are_truncated_and_stored() {
    let long = format!("{} postgres://app:{}@db", "x".repeat(160), "hunter2".repeat(9));
    for (error, shown) in [
        (
            "['psql', 'postgres://app:hunter2@db'] failed",
            "['psql', 'postgres://app:***@db'] failed",
        ),
        ("GET https://api/v1?api_key=hunter2 failed", "GET https://api/v1?api_key=*** failed"),
        (&*long, " postgres://app:***@db"),
    ] {
        let store = MemoryStore::new();
        let health = fail_with(&store, error).await;
        assert!(health.contains(shown) && !health.contains("hunter2"), "{health}");
        for keyspace in KEYSPACES {
            let (_, _, text) = stored(&store, keyspace).await;
            assert!(text.contains(shown) && !text.contains("hunter2"), "{text}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn errors_that_an_older_version_stored_are_redacted_when_they_are_read() {
    let truncated = format!("{} postgres://app:hunter2", "x".repeat(177));
    for (error, shown) in [
        ("postgres://app:hunter2@db is down", "postgres://app:***@db is down"),
        ("GET /v1?api_key=hunter2 failed", "GET /v1?api_key=*** failed"),
        (&*truncated, " postgres://…"),
    ] {
        let store = MemoryStore::new();
        fail_with(&store, "PLACEHOLDER").await;
        let backend = store.connect("editor");
        let checkpoints = backend.checkpoints.clone().unwrap();
        let group = "test".into();
        for keyspace in KEYSPACES {
            let (shard, fence, text) = stored(&store, keyspace).await;
            let old = StoredCheckpoint {
                fence: FencingToken::new(fence.get() + 1),
                position: Some(Position::new(text.replace("PLACEHOLDER", error))),
            };
            assert!(checkpoints.replace(&group, &keyspace.into(), shard, &old).await.unwrap());
        }

        let operator = operator(&store).await;
        let file = export(&store).await;
        import(MemoryStore::new().connect("operator"), &file).await.unwrap();
        for text in [
            format!("{:?}", operator.schedule("job").report().await.unwrap()),
            format!("{:?}", ScheduleState::read(&backend, &group, "job").await.unwrap()),
            format!("{:?}", failure_reports(&operator).await.unwrap()),
            file,
        ] {
            assert!(text.contains(shown) && !text.contains("hunter2"), "{text}");
        }
    }
}
