//! Commands that work the same way on both stores.

use std::fs;

use nix::sys::signal::Signal;

use super::fixture::{READY, Store, WORKER};

macro_rules! on_both_stores {
    ($($test:ident($parameters:expr),)*) => {$(
        mod $test {
            use super::*;

            #[test]
            fn mysql() {
                Store::mysql($parameters).inspect($test);
            }

            #[test]
            fn kubernetes() {
                Store::kubernetes($parameters).inspect($test);
            }
        }
    )*};
}

on_both_stores! {
    only_migrate_initializes_the_store("migrate=false&max_ttl=5s"),
    a_lock_waiter_explains_the_quarantine("max_ttl=10m"),
    a_killed_supervisor_is_replaced_before_its_ttl(READY),
    a_suspended_supervisor_loses_its_program_and_lock(READY),
    locks_exclude_each_other(READY),
    shards_can_be_inspected_moved_and_resized(READY),
    items_are_listed(READY),
    a_crontab_can_be_controlled(READY),
}

fn only_migrate_initializes_the_store(store: &Store) {
    store.expect("doctor", 0, "not initialized");
    store.expect("members", 69, "coordinator migrate");
    store.expect("exec --lock a --ttl 5s true", 69, "coordinator migrate");
    store.expect("migrate", 0, "is ready");
    let again = store.expect("migrate", 0, "is ready");
    assert!(!again.contains("waiting"), "{again}");
    store.expect("doctor --json", 0, r#""found": "accepted""#);
    store.expect("exec --lock a --try --ttl 5s echo locked", 0, "locked");
}

fn a_lock_waiter_explains_the_quarantine(store: &Store) {
    store.expect("exec --lock a --try true", 69, "is quarantined");
    let mut waiter = store.exec("--lock a", WORKER);
    waiter.after("waiting for lock `a` until the store's quarantine ends");
}

/// W9.
fn a_killed_supervisor_is_replaced_before_its_ttl(store: &Store) {
    let mut first = store.worker("--elect e --member first --ttl 5m");
    let mut second = store.exec("--elect e --member second", WORKER);
    store.eventually("members", "second");
    store.expect("leaders", 0, "first");
    store.expect("doctor", 0, "first");
    first.child.signal(Signal::SIGKILL);
    first.end();
    second.after("working");
    store.expect("leader e", 0, "second");
    store.expect("status", 0, "second leads e");
    store.start("watch --json").after(r#""member":"second""#);
    store.start("serve --listen 127.0.0.1:0").after("serving group");
    store.eventually("history", "second");
}

fn a_suspended_supervisor_loses_its_program_and_lock(store: &Store) {
    let mut first = store.exec("--lock a --ttl 4s", "echo program $$; exec sleep 600");
    let program = first.after("program ");
    first.child.signal(Signal::SIGSTOP);
    let check = format!("kill -0 {program} && echo state running || echo state gone");
    let mut second = store.exec("--lock a", &check);
    assert_eq!(second.after("state "), "gone");
    first.child.signal(Signal::SIGCONT);
    assert_eq!(first.end().code(), Some(76));
}

fn locks_exclude_each_other(store: &Store) {
    for (held, wanted) in [
        ("--lock b", "--lock a --lock b"),
        ("--semaphore s --limit 1", "--semaphore s --limit 1"),
        ("--read-lock rw", "--write-lock rw"),
    ] {
        let mut holder = store.worker(&format!("{held} --member first"));
        let attempt = format!("exec {wanted} --try echo locked");
        store.expect("locks", 0, "first");
        store.expect(&attempt, 75, "first");
        holder.child.signal(Signal::SIGTERM);
        holder.end();
        store.expect(&attempt, 0, "locked");
    }
}

fn shards_can_be_inspected_moved_and_resized(store: &Store) {
    let save = format!("$0 checkpoint load 0 --default 0 && $0 checkpoint save 0 4711 && {WORKER}");
    let mut first = store.exec("--shards k --count 1 --member first", &save);
    first.after("working");
    let mut second = store.exec("--shards k --count 1 --member second", WORKER);
    store.expect("checkpoint list", 0, "4711");
    store.expect("checkpoint reset k/0", 1, "while first owns it");
    store.expect("resize k --count 2 --from 0", 1, "in use");
    store.expect("cordon first", 0, "first");
    second.after("working");
    for words in ["shards", "owner k/0", "why k/0", "pin k/0 second", "controls"] {
        store.expect(words, 0, "second");
    }
    store.expect("checkpoint reset k/0 --to 815 --live", 0, "4711");
    second.after("working");
    for mut process in [first, second] {
        process.child.signal(Signal::SIGTERM);
        process.end();
    }
    store.expect("resize k --count 2 --from 0", 0, "815");
}

fn items_are_listed(store: &Store) {
    fs::write(store.lab.0.path().join("list"), "Acme_EU\n").unwrap();
    let _worker = store.worker("--items tenants --items-file list");
    store.expect("items tenants", 0, "Acme_EU");
}

fn a_crontab_can_be_controlled(store: &Store) {
    let crontab = "# coordinator: name=leap\n0 3 29 2 * echo working\n";
    fs::write(store.lab.0.path().join("crontab"), crontab).unwrap();
    store.expect("migrate", 0, "is ready");
    let mut cron = store.start("cron crontab");
    store.eventually("schedules", "leap");
    store.expect("schedule run leap --wait", 0, "succeeded");
    cron.after("working");
    store.expect("schedule history leap", 0, "succeeded");
    store.expect("schedule pause leap", 0, "paused");
    store.expect("schedules", 0, "paused");
}
