//! `exec` on a Postgres that restarts, is quarantined, or revokes a privilege for a while.

use std::collections::BTreeSet;
use std::thread::sleep;
use std::time::{Duration, Instant};

use coordinator_servers::{Postgres, Stop};
use nix::sys::signal::Signal::{SIGCONT, SIGSTOP, SIGTERM};

use crate::lab::{Lab, MAX_WAIT, Process};
use crate::postgres::{psql, start_postgres};

const PROGRAM: &str = "echo started $COORDINATOR_TOKEN; cat";

/// P17. A program can't pause, so a pause would kill it.
#[test]
fn programs_keep_running_through_a_restart_on_a_direct_connection() {
    let Some(mut server) = start_postgres(&[]) else {
        return;
    };
    let lab = Lab::new();
    let store = format!("--backend {}?direct=true&connect_timeout=30 --ttl 30s", server.url());
    let modes = ["--elect a", "--lock b", "--shards c --count 1", "--every *_*_*_*_*_* --name d"];
    let mut members = modes.map(|mode| {
        let mut member = lab.exec(&format!("{store} {mode}"), PROGRAM);
        member.after("started ");
        member
    });
    server.stop(Stop::Fast).unwrap();
    server.start_again().unwrap();
    lab.expect(&format!("exec {store} --lock e true"), 0, "");
    for member in &mut members {
        member.send("still running\n");
        member.after("still running");
        assert_eq!(member.seen.matches("started ").count(), 1, "{}", member.seen);
    }
}

/// T9.
#[test]
fn a_leader_returns_with_a_new_token_when_a_privilege_is_restored() {
    let Some(server) = start_postgres(&[]) else {
        return;
    };
    psql(
        &server,
        "create role app login password 'hunter2'; grant create on database postgres to app",
    );
    let url = format!("postgres://app:hunter2@{}/postgres?schema=fleet", server.address());
    let lab = Lab::new();
    // By default, startup times out after one TTL, which a busy machine can exceed.
    let options = format!("--backend {url} --wait-for-store 1m --ttl 2s --elect a");
    let mut leader = lab.exec(&options, PROGRAM);
    let first: u64 = leader.after("started ").parse().unwrap();
    psql(&server, "revoke usage on schema fleet from app");
    leader.after("permission denied");
    // The new campaign is rejected too.
    leader.after("waiting to become leader");
    leader.after("election/a");
    psql(&server, "grant usage on schema fleet to app");
    assert!(leader.after("started ").parse::<u64>().unwrap() > first);
}

/// T6. The privilege returns after the programs got SIGTERM, but before the membership expires.
#[test]
fn shards_and_items_restart_with_new_tokens_after_a_late_heartbeat() {
    let Some(server) = start_postgres(&[]) else {
        return;
    };
    psql(
        &server,
        "create role app login password 'hunter2'; grant create on database postgres to app",
    );
    let store = format!(
        "--backend postgres://app:hunter2@{}/postgres?schema=fleet --ttl 5s",
        server.address()
    );
    let lab = Lab::new();
    std::fs::write(lab.0.path().join("list"), "a\nb\nc\n").unwrap();
    let program =
        "trap 'echo stopped; exit' TERM; echo started $COORDINATOR_TOKEN; sleep 600 & wait";
    for (mode, count) in [("--shards a --count 2", 1), ("--items b --items-file list", 3)] {
        let mut member = lab.exec(&format!("{store} {mode}"), program);
        let tokens = |member: &mut Process| -> BTreeSet<u64> {
            let started = (0..count).map(|_| member.after("started ").parse().unwrap());
            started.collect()
        };
        let old = tokens(&mut member);
        psql(&server, "revoke usage on schema fleet from app");
        member.after("sent SIGTERM");
        psql(&server, "grant usage on schema fleet to app");
        let new = tokens(&mut member);
        assert!(new.first() > old.last(), "{}", member.seen);
        let stopped = member.seen.lines().filter(|line| *line == "stopped");
        assert_eq!(stopped.count(), count, "{}", member.seen);
    }
}

/// Waits for the next renewal of the election `a`.
#[track_caller]
fn wait_for_renewal(server: &Postgres) {
    let expiry = "select expires_at from coordinator.row_lease where key like '%election/a'";
    let (before, deadline) = (psql(server, expiry), Instant::now() + MAX_WAIT);
    while psql(server, expiry) == before {
        assert!(Instant::now() < deadline, "the lease was not renewed");
        sleep(Duration::from_millis(100));
    }
}

/// I9, K1. The quarantine outlasts the test.
#[test]
fn a_successor_with_a_static_name_receives_a_handoff_in_a_quarantine() {
    let Some(server) = start_postgres(&[]) else {
        return;
    };
    let lab = Lab::new();
    let store = format!("--backend {}?max_ttl_seconds=600", server.url());
    let candidate = |name: &str| {
        let options = format!("{store} --elect a --member {name}");
        lab.exec(&options, PROGRAM)
    };
    let mut leader = candidate("web-0");
    let mut token: u64 = leader.after("started ").parse().unwrap();
    lab.expect(&format!("restored {store}"), 0, "");
    // A new name, and then one that has been used before.
    for name in ["web-1", "web-0"] {
        let mut successor = candidate(name);
        successor.after("waiting to become leader");
        let text = lab.expect(&format!("exec {store} --lock b --wait 3s true"), 75, "");
        assert_eq!(text.matches("lost data").count(), 1, "{text}");
        // The second renewal shows that the leader has received the response to the first.
        wait_for_renewal(&server);
        wait_for_renewal(&server);
        leader.child.signal(SIGTERM);
        leader.end();
        let next = successor.after("started ").parse().unwrap();
        assert!(next > token, "{}", successor.seen);
        (leader, token) = (successor, next);
    }
}

/// G2.
#[test]
fn a_duplicate_name_is_fatal_once_the_quarantine_has_ended() {
    let Some(server) = start_postgres(&[]) else {
        return;
    };
    let lab = Lab::new();
    let store = format!("--backend {}?max_ttl_seconds=600", server.url());
    lab.expect(&format!("exec {store} --lock setup true"), 0, "");
    lab.expect(&format!("restored {store}"), 0, "");
    let options = format!("{store} --elect a --member twin");
    let mut late = lab.exec(&options, PROGRAM);
    late.after("waiting to become leader");
    late.child.signal(SIGSTOP);
    psql(&server, "update coordinator.identity set since = since - interval '1 hour'");
    let mut first = lab.exec(&format!("{store} --dense b --member twin"), PROGRAM);
    first.after("started ");
    late.child.signal(SIGCONT);
    late.after("member name `twin` is already in use");
    assert_eq!(late.end().code(), Some(1), "{}", late.seen);
}
