//! The views that show a leader whose work keeps failing.

use coordinator_node::{ElectionConfig, OnError};
use serde_json::json;

use crate::inspect::fixture::Fleet;
use crate::inspect::live::Server;

/// N6.
#[tokio::test]
async fn every_view_shows_a_failing_leader_in_a_group_with_only_an_election() {
    const ERROR: &str = "<b>cannot reach postgres://app:hunter2@db/app";
    let fleet = Fleet::new();
    let node = fleet.builder("a").start().await.unwrap();
    let server = Server::start(&fleet).await;
    assert_eq!(fleet.json("status").await["failing_leaders"], json!([]));

    let election = node.election(ElectionConfig::new("mailer").on_error(OnError::Stop));
    for _ in 0..3 {
        election.run(async |_| Err(ERROR.into())).await.unwrap_err();
    }
    let gauge = r#"leader_failures{group="Shop/%*}",election="mailer",member="a"} 3"#;
    server.until("GET /metrics", gauge).await;

    // The report outlives its member.
    node.shutdown().await.unwrap();
    fleet.assert_output("status", 0, "mailer failed 3 times on a: <b>cannot reach").await;
    let status = fleet.json("status").await;
    let leader = &status["failing_leaders"][0];
    assert_eq!(leader["election"], "mailer");
    assert_eq!(leader["member"], "a");
    assert_eq!(leader["failures"], 3);
    assert_eq!(status["failures"], json!([]));
    assert!(!status.to_string().contains("hunter2"));
    if let Some(page) = server.render(&fleet, "").await {
        assert!(page.contains(">1 leader failing<") && page.contains("&lt;b&gt;cannot"), "{page}");
    }
}
