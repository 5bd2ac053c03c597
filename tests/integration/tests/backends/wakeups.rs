//! Waiters and observers are notified of another version's changes (P28, D6).
//!
//! `COORDINATOR_TEST_OLD_CLIENT` names the other version's `lease-client`. `cargo xtask beside` builds
//! it for the last release. Otherwise, both sides run this version.

mod extended;

use std::env;
use std::process::Command;
use std::time::Duration;

use coordinator_harness::process::now;
use coordinator_harness::redis::fresh_space;
use coordinator_harness::{Program, fresh_schema};

const NEW: &str = env!("CARGO_BIN_EXE_lease-client");
const LONG: Duration = Duration::from_secs(30);
const ROUNDS: usize = 15;
/// Half of the interval at which observers and queued waiters poll. A waiter for a permit polls more
/// often, so only its printed delay shows whether it was notified.
const POLLING: Duration = Duration::from_millis(2_500);

#[tokio::test]
async fn on_postgres() {
    for (index, kind) in ["lock", "election", "permit"].repeat(2).iter().enumerate() {
        let Some(schema) = fresh_schema() else { return };
        let url = with_parameters(schema.url(), "schema", schema.name());
        check("Postgres", &url, kind, index < 3).await;
    }
}

#[tokio::test]
async fn on_redis() {
    for (index, kind) in ["lock", "election", "permit"].repeat(2).iter().enumerate() {
        let Some(space) = fresh_space() else { return };
        let url = with_parameters(space.url(), "namespace", space.name());
        check("Redis", &url, kind, index < 3).await;
    }
}

fn old_client() -> String {
    env::var("COORDINATOR_TEST_OLD_CLIENT").unwrap_or_else(|_| NEW.to_owned())
}

fn with_parameters(url: &str, parameter: &str, name: &str) -> String {
    let separator = if url.contains('?') { '&' } else { '?' };
    format!("{url}{separator}{parameter}={name}&trust_empty_store=true")
}

/// The processes that get woken start first, so old ones are already listening during the migration.
async fn check(store: &str, url: &str, kind: &str, wakes_old: bool) {
    let old = old_client();
    let (version, woken, holder) =
        if wakes_old { ("old", &*old, NEW) } else { ("new", NEW, &*old) };
    let mut waiter = start(woken, url, kind).await;
    let observer = if kind == "permit" { None } else { Some(start(woken, url, kind).await) };
    let mut holder = start(holder, url, kind).await;
    let mut delays = Vec::new();
    // The observer goes first. `released` is printed before the store has the release, so it could
    // otherwise report the waiter's last term, and be a round behind from then on.
    if let Some(mut observer) = observer {
        ask(&mut observer, "watch", "free").await;
        for _ in 0..ROUNDS {
            ask(&mut holder, "acquire", "acquired").await;
            observer.until("held", LONG).await.unwrap();
            delays.push(release(&mut holder, &mut observer, "free").await);
        }
        report(&format!("{store}, {version} {kind} observer"), &mut delays);
        delays.clear();
    }
    for _ in 0..ROUNDS {
        ask(&mut holder, "acquire", "acquired").await;
        ask(&mut waiter, "acquire", "waiting").await;
        delays.push(release(&mut holder, &mut waiter, "acquired").await);
        ask(&mut waiter, "release", "released").await;
    }
    report(&format!("{store}, {version} {kind} waiter"), &mut delays);
}

async fn start(program: &str, url: &str, kind: &str) -> Program {
    let mut program = Program::start(Command::new(program).args([url, kind])).unwrap();
    program.until("ready", LONG).await.unwrap();
    program
}

async fn ask(program: &mut Program, command: &str, response: &str) {
    program.send(command).unwrap();
    program.until(response, LONG).await.unwrap();
}

/// Returns the time from the release until `woken` prints `event`.
async fn release(holder: &mut Program, woken: &mut Program, event: &str) -> Duration {
    let began = now();
    ask(holder, "release", "released").await;
    woken.until(event, LONG).await.unwrap().at.saturating_sub(began)
}

fn report(label: &str, delays: &mut [Duration]) {
    delays.sort();
    let median = delays[ROUNDS / 2];
    println!("{label}: woken after {median:.1?}");
    assert!(median < POLLING, "{label} polls: {delays:?}");
}
