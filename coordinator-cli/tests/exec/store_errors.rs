//! `exec` on a Postgres that restarts, or that revokes a privilege for a while.

use coordinator_servers::Stop;

use crate::lab::Lab;
use crate::postgres::{psql, start_postgres};

const PROGRAM: &str = "echo started $COORDINATOR_TOKEN; cat";

/// P17. A program can't pause, so a pause would kill it.
#[test]
fn programs_keep_running_through_a_restart_on_a_direct_connection() {
    let Some(mut server) = start_postgres(&[]) else {
        return;
    };
    let lab = Lab::new();
    let store = format!(
        "--backend {}?direct=true&connect_timeout=30 --ttl 30s",
        server.url()
    );
    let modes = [
        "--elect a",
        "--lock b",
        "--shards c --count 1",
        "--every *_*_*_*_*_* --name d",
    ];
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
        assert_eq!(
            member.seen.matches("started ").count(),
            1,
            "{}",
            member.seen
        );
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
    let url = format!(
        "postgres://app:hunter2@{}/postgres?schema=fleet",
        server.address()
    );
    let lab = Lab::new();
    let mut leader = lab.exec(&format!("--backend {url} --ttl 2s --elect a"), PROGRAM);
    let first: u64 = leader.after("started ").parse().unwrap();
    psql(&server, "revoke usage on schema fleet from app");
    leader.after("permission denied");
    // The new campaign is rejected too.
    leader.after("waiting to become leader");
    leader.after("election/a");
    psql(&server, "grant usage on schema fleet to app");
    assert!(leader.after("started ").parse::<u64>().unwrap() > first);
}
