//! The views that show a rejected crontab.

use std::fs;

use crate::inspect::fixture::Fleet;
use crate::inspect::live::Server;
use crate::lab::Process;

#[tokio::test]
async fn every_view_shows_a_rejected_crontab_until_it_is_repaired() {
    const ERROR: &str = "has 1 error, on line 3";
    let fleet = Fleet::new();
    let write = |text| fs::write(fleet.home.path().join("crontab"), text).unwrap();
    let gauge = |count| format!("crontab_problems{{group=\"Shop/%*}}\"}} {count}");
    write("# coordinator: name=job\n@daily true");
    let mut command = fleet.command("cron crontab --watch --ttl 30s").into_std();
    command.current_dir(&fleet.home);
    let mut member = Process::start(command);
    member.after("loaded");
    let server = Server::start(&fleet).await;

    write("# coordinator: name=job\n@daily true\nhunter2");
    server.until("GET /metrics", &gauge(1)).await;
    fleet.assert_output("status", 0, ERROR).await;
    assert!(!server.body("/state.json").await.contains("hunter2"));
    if let Some(page) = server.render(&fleet, "").await {
        assert!(page.contains(">Crontab not applied<") && page.contains(ERROR), "{page}");
    }
    write("# coordinator: name=job\n@daily true");
    server.until("GET /metrics", &gauge(0)).await;
}
