//! The likeliest mistakes, and the commands' error messages for them.

use std::time::Duration;

use crate::fixture::{Fleet, ODD_NAME, in_time};

/// Each command, and its exit code and message in a wrong group.
pub(crate) const COMMANDS: [(&str, i32, &str); 14] = [
    ("leaders", 0, "no leaders (--group"),
    ("members", 0, "no members (--group"),
    ("shards", 0, "no shards (--group"),
    ("locks", 0, "no held locks (--group"),
    ("schedules", 0, "no schedules (--group"),
    ("history", 0, "keep_history()"),
    ("why 0", 1, "no keyspaces (--group"),
    ("watch orders --json", 1, "no keyspace `orders` (--group"),
    ("resign x", 1, "no leader of `x` (--group"),
    ("transfer x a", 1, "no leader of `x` (--group"),
    ("drain a", 1, "no live member `a` (--group"),
    ("checkpoint list", 0, "no checkpoints (--group"),
    ("checkpoint show 0", 1, "no keyspaces (--group"),
    ("checkpoint reset 0", 1, "no keyspaces (--group"),
];

#[tokio::test]
async fn an_empty_group_is_explained() {
    let fleet = Fleet::new();
    for (line, code, part) in COMMANDS {
        fleet.says(line, code, part).await;
    }
    assert_eq!(fleet.says("leaders --json", 0, "").await, "[]\n");
}

#[tokio::test]
async fn every_command_has_examples_and_refuses_a_wrong_url_and_a_blank_group() {
    let fleet = Fleet::new();
    let others = ["bus tail x", "bus publish x y", "serve --listen 0"];
    for line in COMMANDS.map(|it| it.0).into_iter().chain(others) {
        fleet.says(&format!("{line} --help"), 0, "Examples:").await;
        fleet
            .says(&format!("{line} --group="), 1, "name is empty")
            .await;
        let line = format!("{line} --backend postgers://me:secret@localhost/db");
        assert!(!fleet.says(&line, 69, "no store").await.contains("secret"));
    }
}

#[tokio::test]
async fn wrong_arguments_are_explained() {
    let fleet = Fleet::new();
    let _a = fleet.worker("a").await;
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let serve = format!("serve --listen {}", taken.local_addr().unwrap());
    for (line, code, part) in [
        ("shards order", 1, "choose from: orders"),
        ("schedules nightly", 1, "no schedule `nightly`"),
        ("history order", 0, "no entry matches"),
        ("why orders", 2, "as in orders/17"),
        ("why orders/4", 1, "has 4, numbered from 0"),
        ("watch", 1, "use --json"),
        ("resign a", 1, "choose from: scheduler"),
        ("resign scheduler --timeout soon", 2, "--timeout"),
        ("transfer scheduler z", 1, "choose from: a"),
        ("drain z", 1, "choose from: a"),
        ("checkpoint reset 0", 1, "a is working on orders/0"),
        ("bus tail x --oldest", 1, "durable"),
        ("bus publish", 2, "<TOPIC>"),
        ("serve --listen 127.0.0.1", 2, "an address and a port"),
        (&serve, 1, "--listen chooses another"),
    ] {
        fleet.says(line, code, part).await;
    }
}

#[tokio::test]
async fn a_request_without_its_effect_is_reported_and_takes_nothing_away() {
    let fleet = Fleet::new();
    let _a = fleet.worker("a").await;
    let plain = fleet
        .builder("plain")
        .drain_timeout(Duration::from_secs(600))
        .start()
        .await
        .unwrap();
    let term = plain.election("slow").campaign().await.unwrap();
    for (line, code, part) in [
        ("drain plain --timeout 1s", 1, "drain_on_request()"),
        ("resign slow --timeout 1s", 1, "plain still leads"),
        ("transfer scheduler plain", 1, "is plain a candidate"),
        ("resign scheduler", 0, "leads again"),
        ("leaders", 0, "slow plain"),
        ("history slow", 0, "no entry matches"),
    ] {
        fleet.says(line, code, part).await;
    }
    assert!(term.token().is_ok());
}

#[tokio::test]
async fn control_characters_are_escaped_and_a_closed_pipe_is_no_error() {
    let fleet = Fleet::new();
    let _node = fleet.worker(ODD_NAME).await;
    for line in [
        "leaders",
        "members",
        "members --json",
        "shards",
        "history",
        "why 0",
    ] {
        let text = fleet.says(line, 0, "<img src=x>").await;
        assert!(!text.contains(['\x1b', '\u{9b}', '\t']), "{text:?}");
        let (_, closed) = std::io::pipe().unwrap();
        assert!(
            in_time(fleet.command(line).stdout(closed).spawn().unwrap().wait())
                .await
                .unwrap()
                .success()
        );
    }
    let error = fleet.says("checkpoint reset 0", 1, "<img src=x>").await;
    assert!(!error.contains('\x1b'), "{error:?}");
}
