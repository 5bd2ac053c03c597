//! An application's keyspace can't share its checkpoints with Coordinator's own records (C1).

use coordinator_core::{Document, FencingToken, Layout, Routing, Swap};
use coordinator_node::{Node, ShardConfig};
use tokio::time::timeout;

use super::fleet::{BOTH_MODES, Fleet, MIDNIGHT, secs, succeed};

async fn refusals(node: &Node, name: &str) -> [String; 3] {
    let fixed = node.sharding(name).run(async |_| Ok(()));
    let dense = node.sharding(name).run_dense(async |_| Ok(()));
    let items = node.items(name, vec!["a".to_owned()]).run(async |_| Ok(()));
    let all = async { [fixed.await, dense.await, items.await] };
    let outcomes = timeout(secs(60), all).await.expect("a refusal");
    outcomes.map(|outcome| outcome.unwrap_err().to_string())
}

#[tokio::test(start_paused = true)]
async fn a_new_keyspace_cannot_have_a_reserved_name() {
    let node = Fleet::at(MIDNIGHT).node("a").await;
    for name in ["coordinator:move", "coordinator:mine", "schedule/report"] {
        for error in refusals(&node, name).await {
            assert!(error.contains("reserved") && error.contains(name), "{error}");
        }
    }
    for name in ["coordinator", "schedule", "schedules/report", "my/schedule/report"] {
        drop(node.shards(ShardConfig::new(name, 1)).await.unwrap());
    }
}

#[tokio::test(start_paused = true)]
async fn an_existing_keyspace_keeps_its_name_and_refuses_a_schedule() {
    for mode in BOTH_MODES {
        let fleet = Fleet::at(MIDNIGHT);
        // This is what an earlier release has stored.
        let planner = FencingToken::new(1);
        let document = Document::new(planner, Layout::Fixed { shards: 1 }, Routing::default());
        let swap =
            Swap::new("g".into(), "schedule/job".into(), planner, document.encode().unwrap());
        fleet.store.connect("old").assignments.unwrap().swap(&swap).await.unwrap();

        let node = fleet.node("a").await;
        let mut shards = node.shards(ShardConfig::new("schedule/job", 1)).await.unwrap();
        let shard = shards.next().await.unwrap();
        fleet.until(10.0).await;
        let run = timeout(secs(120), mode(&node).run(succeed));
        let error = run.await.expect("a refusal").unwrap_err().to_string();
        assert!(error.contains("keyspace `schedule/job`"), "{error}");

        // The schedule has neither written to the checkpoint nor fenced off its owner.
        assert_eq!(shard.load::<u64>().await.unwrap(), None);
        shard.save(7).await.unwrap();
    }
}
