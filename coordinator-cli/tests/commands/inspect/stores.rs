//! Typical usage of every command on every store.

use coordinator_core::{Checkpoint, Position, Save, ShardId, StoredCheckpoint};
use coordinator_servers::{Redis, RedisProgram, in_a_cluster};
use futures_util::future::join_all;

use crate::inspect::fixture::{Fleet, GROUP, found, line_with, with_timeout};
use crate::postgres::start_postgres;

#[tokio::test]
async fn all_commands_work_on_sqlite() {
    tour(Fleet::new()).await;
}

#[tokio::test]
async fn all_commands_work_on_postgres() {
    let Some(server) = start_postgres(&[]) else {
        return;
    };
    let fleet = Fleet::at(server.url());
    fleet.assert_output("leaders", 69, "schema `coordinator` does not exist").await;
    tour(fleet).await;
}

#[tokio::test]
async fn all_commands_work_on_redis() {
    let Some(program) = found("redis-bin", RedisProgram::find()) else {
        return;
    };
    let server = Redis::start(&program, &[]).unwrap();
    tour(Fleet::at(server.url() + "?trust_empty_store=true")).await;
}

#[tokio::test]
async fn all_commands_work_on_a_redis_cluster() {
    let Some(program) = found("redis-bin", RedisProgram::find()) else {
        return;
    };
    let servers = in_a_cluster(&program, 3, &[("cluster-node-timeout", "90000")]).unwrap();
    let url = servers[0].url().replacen("redis:", "redis-cluster:", 1);
    tour(Fleet::at(url + "?trust_empty_store=true")).await;
}

#[tokio::test]
async fn exec_keeps_a_history_and_obeys_drain() {
    let fleet = Fleet::new();
    let line = "exec --elect job --member a --ttl 30s -- /bin/sleep 600";
    let mut exec = fleet.command(line).spawn().unwrap();
    fleet.until("history", |all| !all.is_empty()).await;
    fleet.assert_output("drain a", 0, "left").await;
    with_timeout(exec.wait()).await.unwrap();
}

async fn tour(fleet: Fleet) {
    let _a = fleet.worker("a").await;
    let has_saved = |it: &&serde_json::Value| it["position"] == "a";
    fleet.until("checkpoint list", |all| all.iter().filter(has_saved).count() == 4).await;
    for (line, part) in [
        ("leaders", "scheduler a "),
        ("members --json", r#""shards":4"#),
        ("shards", "orders a owned 4 0-3"),
        ("why 3", ": first assignment"),
        ("checkpoint show orders/3", "a\n"),
        ("leaders --group Shop", "has no leaders"),
        ("shards --group Shop", "has no shards"),
    ] {
        fleet.assert_output(line, 0, part).await;
    }
    let _b = fleet.worker("b").await;
    for (line, part) in [
        ("history orders --member b -n 1", "a b b joined"),
        ("transfer scheduler b", "transferred leadership from a to b"),
        ("transfer scheduler b", "b is already the leader"),
        ("resign scheduler", "b resigned; a is now the leader"),
    ] {
        fleet.assert_output(line, 0, part).await;
    }
    let causes = ["it was free", "a stepped down for b", "b resigned"];
    fleet
        .until("history scheduler", |all| {
            let grants = all.iter().filter(|it| it["from"].is_null());
            grants.map(|it| &it["cause"]).eq(causes)
        })
        .await;
    fleet.assert_output("drain a", 0, "a drained and left the group").await;
    fleet.assert_output("drain b", 0, "left").await;
    bus(&fleet).await;
    reset(&fleet).await;
    controls(&fleet).await;
    locks(&fleet).await;
    schedules(&fleet).await;
}

async fn bus(fleet: &Fleet) {
    let mut tail = fleet.command("bus tail news -n 1").spawn().unwrap();
    line_with(tail.stderr.as_mut(), "listening").await;
    fleet.assert_output("members", 0, "has no members").await;
    fleet.assert_output("bus publish news hello", 0, "").await;
    assert_eq!(with_timeout(tail.wait_with_output()).await.unwrap().stdout, b"hello\n");
}

async fn reset(fleet: &Fleet) {
    let store = coordinator_node::connect(&fleet.url).await.unwrap().checkpoints.unwrap();
    let (group, orders, shard) = (GROUP.into(), "orders".into(), ShardId::new(0));
    let old = store.list(&group, &orders).await.unwrap()[&shard].fence;
    fleet.assert_output("checkpoint reset 0", 0, "previous position: a").await;
    fleet.assert_output("checkpoint show 0", 1, "no saved position").await;
    fleet.assert_output("checkpoint reset 1 --to 15", 0, "reset orders/1").await;

    let fence = store.list(&group, &orders).await.unwrap()[&shard].fence;
    let contender = StoredCheckpoint { fence, position: None };
    assert!(!store.replace(&group, &orders, shard, &contender).await.unwrap());
    let late = Checkpoint::new(group, orders, shard, old, Position::new("late")).number(99);
    assert_eq!(store.save(&late).await.unwrap(), Save::Fenced { by: Some(fence) });

    let _c = fleet.worker("c").await;
    fleet
        .until("checkpoint list orders", |all| {
            all[0]["position"] == "c" && all[1]["position"] == "15c"
        })
        .await;
}

async fn controls(fleet: &Fleet) {
    fleet.assert_output("checkpoint reset 2 --to 7 --live", 0, "reset orders/2").await;
    fleet.until("checkpoint list", |all| all[2]["position"] == "7c").await;
    let _f = fleet.worker("f").await;
    fleet
        .assert_outputs(&[
            ("cordon c --wait 80s", 0, "c owns no shards"),
            ("controls", 0, "cordon c - in effect"),
            ("controls --group Shop", 0, "has no controls"),
            ("controls --clear", 0, "removed all controls"),
        ])
        .await;
}

/// Uses enough locks to span multiple Redis pages, with names long enough to be hashed on SQLite.
async fn locks(fleet: &Fleet) {
    let node = fleet.builder("d").start().await.unwrap();
    let long = "x".repeat(120);
    let locks: Vec<_> = (0..250).map(|n| node.lock(format!("{long}{n}"))).collect();
    let mut guards = join_all(locks.iter().map(async |lock| lock.acquire().await.unwrap())).await;
    guards.pop().unwrap().release().await.unwrap();
    for (line, rows) in [("locks", 249), (&format!("locks {long}24"), 10)] {
        let table = fleet.assert_output(line, 0, "x248 d ").await;
        assert_eq!(table.lines().count(), 1 + rows);
    }
    let _permit = node.semaphore("gpu", 3).acquire().await.unwrap();
    fleet.assert_output("locks gpu", 0, "permit (1 of 3 in use)").await;
}

async fn schedules(fleet: &Fleet) {
    let node = fleet.builder("e").keep_history().start().await.unwrap();
    tokio::spawn(node.schedule("backup", "* * * * * *").run(|_| async { Ok(()) }));
    fleet
        .until("schedules", |all| {
            all.iter().any(|it| it["leader"] == "e" && it["last"]["outcome"] == "succeeded")
        })
        .await;
    fleet.until("history schedule/backup", |all| !all.is_empty()).await;
    drop(node.shutdown().await);
    fleet.until("schedules", |all| all[0]["leader"].is_null()).await;
    fleet.assert_output("schedules backup", 0, ") none ").await;
}
