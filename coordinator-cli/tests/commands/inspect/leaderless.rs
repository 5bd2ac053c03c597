//! Elections that have lost their leader stay listed for a while, without counting as a problem.

use std::time::Duration;

use serde_json::json;

use crate::inspect::fixture::{Fleet, eventually, line_with};
use crate::inspect::live::Server;

#[tokio::test]
async fn an_election_that_has_ended_is_listed_for_ten_minutes() {
    let fleet = Fleet::new();
    let node = fleet.builder("a").keep_history().start().await.unwrap();
    node.election("mailer").run(async |_| Ok(())).await.unwrap();
    fleet.until("history mailer", |all| all.len() == 2).await;
    let status = fleet.assert_output("status", 0, "mailer: no leader since ").await;
    assert!(!status.contains("UNHEALTHY"), "{status}");
    let server = Server::start(&fleet).await;
    server.until("GET /metrics", r#"leaderless{group="Shop/%*}",election="mailer"} 1"#).await;
    if let Some(page) = server.render(&fleet, "").await {
        assert!(page.contains(">Live<") && page.contains(">no leader since "), "{page}");
    }

    for (minutes, count) in [(5, 1), (5, 0)] {
        fleet.backdate("coordinator:history:election", 0, Duration::from_mins(minutes)).await;
        assert_eq!(fleet.json("status").await["leaderless"].as_array().unwrap().len(), count);
    }
}

#[tokio::test]
async fn an_election_whose_leader_was_killed_is_listed_until_it_has_another() {
    let fleet = Fleet::new();
    let start = || fleet.exec("--elect mailer --member a", "echo started; exec sleep 1000").spawn();
    let mut leader = start().unwrap();
    fleet.until("history mailer", |all| !all.is_empty()).await;
    assert_eq!(fleet.json("status").await["leaderless"], json!([]));
    leader.kill().await.unwrap();
    let read = async || fleet.json("status").await["leaderless"].to_string();
    eventually(read, |text| text.contains(r#""election":"mailer","last_leader":"a""#)).await;

    let mut leader = start().unwrap();
    line_with(leader.stdout.as_mut(), "started").await;
    assert_eq!(fleet.json("status").await["leaderless"], json!([]));
}

#[tokio::test]
async fn serve_remembers_a_leader_that_keeps_no_history() {
    let fleet = Fleet::new();
    let node = fleet.builder("a").start().await.unwrap();
    let term = node.election("mailer").campaign().await.unwrap();
    let server = Server::start(&fleet).await;
    term.resign().await.unwrap();
    let state = server.state_where(|state| state["leaders"] == json!([])).await;
    assert_eq!(state["leaderless"][0]["election"], "mailer");
    assert!(state["leaderless"][0]["since"].is_string());
    assert_eq!(state["problems"], json!([]));
}
