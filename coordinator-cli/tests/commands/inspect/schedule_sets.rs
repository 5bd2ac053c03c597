//! The views that show a schedule set's invalid and removed rows.

use std::time::Duration;

use coordinator_node::{BoxError, Node};
use tokio::sync::watch;

use crate::inspect::fixture::{Fleet, ODD_NAME};
use crate::inspect::live::Server;

type Rows = watch::Sender<Vec<(&'static str, &'static str)>>;

async fn run_set(fleet: &Fleet, rows: &Rows) -> Node {
    let node = fleet.builder("a").start().await.unwrap();
    let rows = rows.subscribe();
    let set = node
        .schedules("reports", async move || Ok::<_, BoxError>(rows.borrow().clone()))
        .refresh_every(Duration::from_millis(100))
        .keep_removed(Duration::from_hours(1));
    tokio::spawn(set.run(async |_| Ok(())));
    node
}

#[tokio::test]
async fn every_view_shows_an_invalid_row_until_it_is_repaired() {
    const ERROR: &str = "invalid cron expression `61 * * * *`";
    let gauge = |count| format!("invalid_schedule_rows{{group=\"Shop/%*}}\"}} {count}");
    let fleet = Fleet::new();
    let rows = Rows::new(vec![("acme", "61 * * * *"), (ODD_NAME, ODD_NAME)]);
    let _node = run_set(&fleet, &rows).await;
    let server = Server::start(&fleet).await;

    server.until("GET /metrics", &gauge(2)).await;
    for (line, code, part) in [
        ("status", 0, "invalid reports/acme on a:"),
        ("schedules", 0, "`reports/acme` is invalid"),
        ("status --json", 0, r#""kind":"invalid""#),
        ("schedules --json", 0, "`reports/acme` is invalid"),
        ("schedules reports/acme", 1, "`reports/acme` is invalid"),
    ] {
        let text = fleet.assert_output(line, code, part).await;
        assert!(text.contains(ERROR) && !text.contains('\x1b'), "{text}");
    }
    if let Some(page) = server.render(&fleet, "").await {
        assert!(page.contains(">2 invalid schedule rows<"), "{page}");
        assert!(page.contains(ERROR) && !page.contains("<img"), "{page}");
    }

    rows.send_replace(vec![("acme", "@yearly")]);
    server.until("GET /metrics", &gauge(0)).await;
    let text = fleet.assert_output("schedules", 0, "").await;
    assert!(!text.contains("invalid"), "{text}");
}

#[tokio::test]
async fn a_kept_row_is_retired_and_can_be_removed_early() {
    let fleet = Fleet::new();
    let rows = Rows::new(vec![("acme", "@every 1s")]);
    let _node = run_set(&fleet, &rows).await;
    fleet.until("schedules", |all| all.len() == 1).await;
    let server = Server::start(&fleet).await;

    rows.send_replace(Vec::new());
    let gauge = "schedule_retired{group=\"Shop/%*}\",schedule=\"reports/acme\"} 1";
    server.until("GET /metrics", gauge).await;
    assert!(!server.body("/metrics").await.contains("schedule_overdue{"));
    fleet
        .assert_outputs(&[
            ("schedules", 0, "reports/acme retired"),
            ("schedule pause --all", 0, "paused `reports/acme`"),
            ("schedule resume reports/acme", 0, "its row comes back"),
            ("schedule run reports/acme", 0, "its row comes back"),
            ("schedule remove --retired", 0, "removed `reports/acme`"),
        ])
        .await;
}
