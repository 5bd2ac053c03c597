//! The checks that run while connecting.

use std::time::Duration;

use coordinator_backend_kit::clockless::{ClocklessBackend, RecordName};
use coordinator_clockless_sim::store::{Connection, Defect, Fate, Server};
use coordinator_core::ErrorKind;

use crate::support::{MAX_TTL, SECOND, TTL, World, settle};

async fn assert_rejected(server: &Server, max_ttl: Duration, reason: &str) {
    let kit = ClocklessBackend::new("test").max_ttl(max_ttl);
    let error = kit.connect(Connection::new(server, 0)).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Rejected);
    assert!(error.to_string().contains(reason), "{error}");
    assert_eq!(server.records("probe"), []);
}

#[tokio::test(start_paused = true)]
async fn each_kind_of_broken_compare_and_swap_is_rejected() {
    for (defect, reason) in [
        (Defect::CreatesTwice, "created a record twice"),
        (Defect::AcceptsStaleWrites, "a write with an old revision"),
        (Defect::AcceptsStaleDeletes, "a deletion with an old revision"),
        (Defect::Resurrects, "an update of a deleted record"),
        (Defect::ReusesRevisions, "reused a revision"),
    ] {
        let server = Server::default();
        server.sabotage(defect);
        assert_rejected(&server, MAX_TTL, reason).await;
        assert_eq!(server.records(""), []);
    }
}

#[tokio::test(start_paused = true)]
async fn a_wipe_during_the_check_is_not_reported_as_a_defect() {
    let world = World::new();
    let connection = Connection::new(&world.server, 0);
    connection.configure(|it| it.next_swap = Some(("probe", Fate::ResponseDelayed(SECOND))));
    let (connected, ()) = tokio::join!(ClocklessBackend::new("test").connect(connection), async {
        settle().await;
        // To this process's janitor, the record looks years old.
        world.start(1_000_000).await;
        assert_eq!(world.server.records("probe").len(), 1);
        world.server.wipe();
    });
    connected.unwrap();
}

/// I4.
#[tokio::test(start_paused = true)]
async fn a_lower_max_ttl_or_a_newer_format_is_rejected() {
    let world = World::new();
    world.start(0).await;
    assert_rejected(&world.server, Duration::ZERO, "must be between").await;
    assert_rejected(&world.server, TTL, "use 30s").await;
    world.server.edit(&RecordName::identity(), |it| {
        let text = String::from_utf8_lossy(&it.value);
        it.value = text.replace(r#""format":1"#, r#""format":2"#).into();
    });
    assert_rejected(&world.server, MAX_TTL, "newer version").await;
}
