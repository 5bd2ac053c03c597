//! Shared locks in a fleet that mixes two versions, on every store.
//!
//! `COORDINATOR_TEST_OLD_CLI` names the other version's command. `cargo xtask beside` builds the last
//! release and sets it. Otherwise, both sides run this version.

use std::process::Command;

use coordinator_servers::skip::found;
use coordinator_servers::{Redis, RedisProgram};

use super::fixture::{READY, Store};
use crate::lab::{Lab, Process, binary};
use crate::postgres::start_postgres;

const READ: &str = "--read-lock db";
const WRITE: &str = "--write-lock db";
const PERMIT: &str = "--semaphore gpu --limit 2";

fn exec(store: &Store, program: &str, options: &str, script: &str) -> Command {
    let mut command = store.lab.program(program);
    command.args(["--backend", &store.url, "exec", "--ttl", "30s"]);
    command.args(options.split(' ')).args(["--", "sh", "-c", script]);
    command
}

/// Q1, Q5, Q8.
fn versions_exclude_each_other(store: &Store) {
    let old = std::env::var("COORDINATOR_TEST_OLD_CLI").unwrap_or_else(|_| binary());
    let new = binary();
    for (holder, rival) in [(&old, &new), (&new, &old)] {
        for (held, wanted) in [(READ, WRITE), (WRITE, READ), (WRITE, WRITE)] {
            blocks(store, &[(holder, held)], (rival, wanted));
        }
        blocks(store, &[(holder, PERMIT), (rival, PERMIT)], (rival, PERMIT));
    }
    // Each program takes a file lock of the same kind, which fails if two holders overlap.
    let contenders = [
        (READ, "flock -sn db sleep 0.1"),
        (WRITE, "flock -xn db sleep 0.1"),
        (PERMIT, "flock -xn gpu$COORDINATOR_SLOT sleep 0.1"),
    ];
    let fleet = [&old, &new].repeat(2).into_iter().flat_map(|program| {
        contenders.map(|(mode, script)| Process::start(exec(store, program, mode, script)))
    });
    for mut process in fleet.collect::<Vec<_>>() {
        assert!(process.end().success(), "{}", process.seen);
    }
}

/// Checks that the rival only runs once the first of the holders has finished.
fn blocks(store: &Store, holders: &[(&String, &str)], (rival, mode): (&String, &str)) {
    let done = store.lab.0.path().join("done");
    let hold = |(program, mode): &(&String, &str)| {
        let mut holder =
            Process::start(exec(store, program, mode, "echo held; read _; touch done"));
        holder.after("held");
        holder
    };
    let mut holders: Vec<_> = holders.iter().map(hold).collect();
    let mut refused = Process::start(exec(store, rival, &format!("{mode} --try"), "true"));
    assert_eq!(refused.end().code(), Some(75), "{}", refused.seen);
    let mut waiter = Process::start(exec(store, rival, mode, "test -e done"));
    waiter.after("waiting for");
    for holder in &mut holders {
        holder.send("\n");
        assert!(holder.end().success(), "{}", holder.seen);
    }
    assert!(waiter.end().success(), "{}", waiter.seen);
    std::fs::remove_file(done).unwrap();
}

fn at(url: String) -> Store {
    let lab = Lab::new();
    Store { lab, url }
}

#[test]
fn sqlite() {
    versions_exclude_each_other(&at("sqlite:fleet.db".into()));
}

#[test]
fn postgres() {
    if let Some(server) = start_postgres(&[]) {
        versions_exclude_each_other(&at(server.url()));
    }
}

#[test]
fn redis() {
    if let Some(program) = found("redis-bin", RedisProgram::find()) {
        let server = Redis::start(&program, &[]).unwrap();
        versions_exclude_each_other(&at(format!("{}?trust_empty_store=true", server.url())));
    }
}

#[test]
fn mysql() {
    Store::mysql(READY).inspect(versions_exclude_each_other);
}

#[test]
fn kubernetes() {
    Store::kubernetes(READY).inspect(versions_exclude_each_other);
}
