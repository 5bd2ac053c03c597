//! Cordons, pins, freezes, live resets and resizing.

use std::time::Duration;

use coordinator_core::{FencingToken, Position, Routing, ShardId, StoredCheckpoint, Swap};
use coordinator_node::{Node, ShardConfig};
use futures_util::future::join_all;
use serde_json::json;

use crate::inspect::fixture::{Fleet, GROUP, with_timeout};

/// Starts `a` and `b`, and waits until each owns two shards.
async fn pair(fleet: &Fleet) -> [Node; 2] {
    let nodes = [fleet.worker("a").await, fleet.worker("b").await];
    fleet.until("members", |all| all.iter().all(|it| it["shards"] == 2)).await;
    nodes
}

#[tokio::test]
async fn a_cordon_moves_what_its_dry_run_predicted() {
    let fleet = Fleet::new();
    let _nodes = pair(&fleet).await;
    let before = fleet.json("shards").await;
    let of_a = before[0]["shards"].as_array().unwrap().iter().filter(|it| it["owner"] == "a");
    let moves: Vec<_> = of_a
        .map(|it| json!({"keyspace": "orders", "shard": it["shard"], "item": null, "from": "a", "to": "b"}))
        .collect();
    assert_eq!(
        fleet.json("cordon a --dry-run").await,
        json!({"dry_run": true, "changed": false, "moves": moves})
    );
    fleet
        .assert_outputs(&[
            ("cordon a --dry-run", 0, "orders a b 2 "),
            ("controls", 0, "has no controls"),
            ("cordon a --wait 80s", 0, "a owns no shards or items"),
            ("members", 0, " 0 1 - cordoned "),
            ("cordon a", 0, "a is already cordoned"),
            ("controls", 0, "cordon a - in effect"),
            ("cordon b --dry-run", 0, "until an uncordoned member"),
            ("uncordon b", 0, "b is not cordoned"),
            ("uncordon a", 0, "uncordoned a"),
        ])
        .await;
    fleet.until("members", |all| all[0]["shards"] == 2).await;
}

#[tokio::test]
async fn a_freeze_delays_cordons_and_pins_and_the_commands_say_so() {
    let fleet = Fleet::new();
    let _nodes = pair(&fleet).await;
    fleet
        .assert_outputs(&[
            ("freeze orders", 0, "froze `orders`"),
            ("cordon a", 0, "until you unfreeze it"),
            ("cordon a --wait 0", 1, "a still owns 2 shards after"),
            ("controls", 0, "cordon a - still owns 2 shards"),
            ("pin 0 a --dry-run", 0, "the target is cordoned"),
            ("pin 0 b", 0, "while `orders` is frozen"),
            ("why 0", 0, "it is pinned to b\n`orders` is frozen"),
            ("unfreeze orders --dry-run", 0, "orders a b 2 "),
            ("freeze", 0, "froze all keyspaces"),
            ("unfreeze orders", 1, "without a keyspace"),
            ("unfreeze", 0, "unfroze all keyspaces"),
        ])
        .await;
    fleet
        .until("controls", |all| all.len() == 2 && all.iter().all(|it| it["unmet"].is_null()))
        .await;
    fleet
        .assert_outputs(&[
            ("shards", 0, "orders b owned b 1 0\n"),
            ("unpin 0", 0, "unpinned orders/0"),
            ("unpin 0", 0, "orders/0 is not pinned"),
            ("controls --clear", 0, "removed all controls"),
            ("controls", 0, "has no controls"),
        ])
        .await;
}

#[tokio::test]
async fn unknown_names_require_force_and_their_controls_can_be_removed() {
    let fleet = Fleet::new();
    let _a = fleet.worker("a").await;
    fleet
        .assert_outputs(&[
            ("cordon z", 1, "choose from: a; pass --force"),
            ("uncordon z", 1, "no member `z`"),
            ("pin 0", 2, "MEMBER"),
            ("pin 0 gpu=yes", 1, "use --label"),
            ("pin 0 z", 1, "pass --force"),
            ("pin 4 a --force", 1, "out of range"),
            ("pin orders/x a", 2, "`x` is not a shard number"),
            ("pin 0 --label gpu", 2, "expected KEY=VALUE"),
            ("pin 0 --label gpu=yes", 1, "no live member has the label"),
            ("freeze order", 1, "choose from: orders"),
            ("unfreeze order", 1, "choose from: orders"),
            ("controls --dry-run", 2, "--clear"),
            ("controls", 0, "has no controls"),
            ("cordon z --force", 0, "cordoned z"),
            ("pin 0 z --force", 0, "no matching member serves `orders`"),
            ("controls", 0, "cordon z - not a live member"),
            ("uncordon z", 0, "uncordoned z"),
        ])
        .await;
}

#[tokio::test]
async fn unreadable_controls_are_reported_and_can_be_cleared() {
    let fleet = Fleet::new();
    let _a = fleet.worker("a").await;
    let store = coordinator_node::connect(&fleet.url).await.unwrap().assignments.unwrap();
    let garbage = Swap::new(
        "coordinator:controls".into(),
        GROUP.into(),
        FencingToken::new(1),
        vec![0xff].into(),
    );
    store.swap(&garbage).await.unwrap();
    let unreadable = "cannot read the operator controls";
    fleet
        .assert_outputs(&[
            ("shards", 0, "orders a owned 4"),
            ("status", 0, unreadable),
            ("controls", 1, unreadable),
            ("freeze", 1, unreadable),
            ("controls --clear", 0, "removed all controls"),
            ("freeze", 0, "froze"),
        ])
        .await;
}

#[tokio::test]
async fn a_live_reset_restarts_the_owner_from_the_new_position() {
    let fleet = Fleet::new();
    let _a = fleet.worker("a").await;
    fleet.until_positions(&["a"; 4]).await;
    fleet
        .assert_outputs(&[
            ("checkpoint reset orders", 2, "use --all"),
            ("checkpoint reset --all orders", 1, "pass --live"),
            ("checkpoint reset --all orders --if-at a --live", 2, "cannot be used with"),
            ("checkpoint reset 1 --if-at a --to 8", 1, "pass --live"),
            ("checkpoint reset 1 --if-at b --to 8 --live", 1, "has moved: it is at `a`"),
            ("checkpoint reset 1 --if-at= --to 8 --live", 1, "has moved: it is at `a`"),
            ("checkpoint reset 1 --to 7 --live", 0, "previous position: a"),
        ])
        .await;
    fleet.until_positions(&["a", "7a", "a", "a"]).await;
    assert_eq!(
        fleet.json("checkpoint reset --all orders --to 9 --live").await[1],
        json!({"keyspace": "orders", "shard": 1, "item": null, "previous": "7a"})
    );
    fleet.until_positions(&["9a"; 4]).await;
}

#[tokio::test]
async fn resize_requires_a_stopped_keyspace_and_starting_positions() {
    let fleet = Fleet::new();
    let a = fleet.worker("a").await;
    fleet.until_positions(&["a"; 4]).await;
    fleet
        .assert_outputs(&[
            ("resize orders --count 6", 2, "--from-beginning"),
            ("resize orders --count 0 --from 5", 2, "--count"),
            ("resize orders --count 6 --from 5", 1, "stop"),
        ])
        .await;
    a.shutdown().await.unwrap();
    fleet
        .assert_outputs(&[
            ("resize orders --count 5 --keep-positions", 0, "from 4 to 5 shards"),
            ("resize orders --count 3 --from-beginning", 0, "orders/0 a\n"),
            ("checkpoint show 0", 1, "no saved position"),
            ("resize orders --count 6 --from 5", 0, "from 3 to 6 shards"),
        ])
        .await;
    fleet.until_positions(&["5"; 6]).await;

    let b = fleet.builder("b").start().await.unwrap();
    let orders = ShardConfig::new("orders", 6).grace_period(Duration::ZERO);
    tokio::spawn(b.sharding(orders).run(async |shard| {
        shard.save(shard.load::<u8>().await?.unwrap() + 1).await?;
        shard.draining().await;
        Ok(())
    }));
    fleet.until_positions(&["6"; 6]).await;
}

#[tokio::test]
async fn resize_inherits_positions_on_request_and_otherwise_warns_of_repeats() {
    let fleet = Fleet::new();
    let a = fleet.worker("a").await;
    fleet.until_positions(&["a"; 4]).await;
    a.shutdown().await.unwrap();
    fleet
        .assert_outputs(&[
            ("checkpoint reset --all orders --to 5", 0, "reset 4 shards"),
            ("checkpoint reset orders/1 --to 9", 0, "to 9"),
            ("resize orders --count 8 --inherit-positions --from 5", 2, "cannot be used with"),
            ("resize orders --count 6 --inherit-positions", 1, "6 is not a multiple"),
            ("resize orders --count 8 --inherit-positions", 0, "from 4 to 8 shards"),
        ])
        .await;
    fleet.until_positions(&["5", "9", "5", "5", "5", "9", "5", "5"]).await;
    let warning = "moved positions back for the keys of 2 of the 8 old shards";
    fleet.assert_outputs(&[("resize orders --count 16 --from 5", 0, warning)]).await;
}

#[tokio::test]
async fn owners_and_leaders_are_found_with_their_metadata() {
    let fleet = Fleet::new();
    let _a = fleet.worker("a").await;
    let web = fleet.builder("web").metadata("http", "web:80").start().await.unwrap();
    let term = with_timeout(web.election("api").campaign()).await.unwrap();
    let token = term.token().unwrap().get();
    assert_eq!(
        fleet.json("leader api").await,
        json!({"member": "web", "token": token, "zone": null, "metadata": {"http": "web:80"}})
    );
    let shard = Routing::default().shard_of("k", 4.try_into().unwrap());
    fleet
        .assert_outputs(&[
            ("leader api --metadata http", 0, "web:80\n"),
            ("leader api --metadata grpc", 1, "no metadata key `grpc`"),
            ("leader apy", 1, "choose from: api, scheduler"),
            ("owner 3", 0, "orders/3 a "),
            ("owner orders --key k", 0, &format!("orders/{shard} a ")),
            ("owner orders", 2, "--key"),
            ("drain a", 0, "left"),
            ("owner 3", 1, "orders/3 has no live owner"),
        ])
        .await;
}

#[tokio::test]
async fn the_advice_after_keeping_positions_repairs_them() {
    let fleet = Fleet::new();
    let worker = fleet.builder("a").start().await.unwrap();
    tokio::spawn(worker.sharding(ShardConfig::new("orders", 2)).run(async |shard| {
        shard.save(7 + shard.id().get()).await?;
        shard.draining().await;
        Ok(())
    }));
    fleet.until_positions(&["7", "8"]).await;
    worker.shutdown().await.unwrap();
    let advice =
        "`--count 2 --keep-positions`, and then resize with `--count 4 --inherit-positions`";
    fleet
        .assert_outputs(&[
            ("resize orders --count 4 --keep-positions", 0, advice),
            ("resize orders --count 4 --inherit-positions", 0, "no positions were inherited"),
            ("resize orders --count 2 --keep-positions", 0, "from 4 to 2 shards"),
            ("resize orders --count 4 --inherit-positions", 0, "from 2 to 4 shards"),
        ])
        .await;
    fleet.until_positions(&["7", "8", "7", "8"]).await;
}

#[tokio::test]
async fn a_control_that_changes_nothing_keeps_an_earlier_write_from_landing() {
    let fleet = Fleet::new();
    let _a = fleet.worker("a").await;
    fleet.until_positions(&["a"; 4]).await;
    fleet.assert_output("freeze", 0, "froze").await;
    let operator = fleet.builder("operator").operator().await.unwrap();
    let store = operator.backend().assignments.as_ref().unwrap();
    let (group, keyspace) = ("coordinator:controls".into(), operator.group().as_str().into());
    // A swap that is still in flight expects this epoch.
    let epoch = async || store.load(&group, &keyspace).await.unwrap().unwrap().epoch;
    for (line, part) in [
        ("freeze", "already frozen"),
        ("uncordon a", "is not cordoned"),
        ("unpin orders/0", "is not pinned"),
    ] {
        let before = epoch().await;
        fleet.assert_output(line, 0, part).await;
        assert!(epoch().await > before, "{line}");
    }
}

#[tokio::test]
async fn unmarking_an_open_group_keeps_an_earlier_mark_from_landing() {
    let fleet = Fleet::new();
    let operator = fleet.builder("operator").operator().await.unwrap();
    let store = operator.backend().checkpoints.as_ref().unwrap();
    fleet.assert_output("unmark", 0, "is not marked").await;
    let late = StoredCheckpoint {
        fence: FencingToken::new(1),
        position: Some(Position::new("moving 1 1 sqlite:new.db")),
    };
    let keyspace = "coordinator:move".into();
    assert!(!store.replace(operator.group(), &keyspace, ShardId::new(0), &late).await.unwrap());
}

#[tokio::test]
async fn a_control_that_changes_nothing_succeeds_during_a_quarantine() {
    let mut fleet = Fleet::new();
    fleet.url += "?max_ttl_seconds=3600";
    fleet.worker("a").await.shutdown().await.unwrap();
    fleet
        .assert_outputs(&[
            ("restored", 0, "started a quarantine"),
            ("controls --clear", 0, "has no controls"),
            ("unfreeze", 0, "repeat this request after the quarantine"),
            ("freeze", 1, "quarantined"),
        ])
        .await;
}

#[tokio::test]
async fn concurrent_requests_that_change_nothing_all_succeed() {
    let fleet = Fleet::new();
    let operator = fleet.builder("operator").operator().await.unwrap();
    let (state, placement) = (operator.state(), operator.placement());
    for was_marked in join_all((0..64).map(|_| state.unmark())).await {
        assert!(!was_marked.unwrap());
    }
    for was_cordoned in join_all((0..64).map(|_| placement.uncordon("a"))).await {
        assert!(!was_cordoned.unwrap());
    }
}

#[tokio::test]
async fn status_hints_at_a_wrong_group() {
    let fleet = Fleet::new();
    let a = fleet.worker("a").await;
    fleet.until_positions(&["a"; 4]).await;
    fleet.assert_output("status --group typo", 0, "has no members (check --group").await;
    a.shutdown().await.unwrap();
    let text = fleet.assert_output("status", 0, "").await;
    assert!(!text.contains("check --group"), "{text}");
}
