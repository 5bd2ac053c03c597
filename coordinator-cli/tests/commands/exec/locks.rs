//! Semaphores, read-write locks and repeated `--lock`.

use nix::sys::signal::Signal::{SIGCONT, SIGSTOP};

use crate::exec::startup::start_redis;
use crate::lab::{Lab, Process};

/// Starts a holder that exits when it receives a line. Also returns its slot, if it has one.
fn hold(lab: &Lab, options: &str) -> (Process, String) {
    let mut holder = lab.exec(options, "echo slot=$COORDINATOR_SLOT; read line; touch done");
    let slot = holder.after("slot=");
    (holder, slot)
}

#[test]
fn a_full_semaphore_gives_the_next_free_slot_to_a_waiter() {
    let lab = Lab::new();
    let gpu = "--semaphore gpu --limit 2";
    let (_first, kept) = hold(&lab, &format!("{gpu} --member a"));
    let (second, freed) = hold(&lab, &format!("{gpu} --member b --try"));
    assert_ne!(kept, freed);
    lab.expect(
        &format!("exec {gpu} --try true"),
        75,
        "semaphore `gpu` has no free permits; in use by a, b\n",
    );
    lab.expect(&format!("exec {gpu} --wait 0.1 true"), 75, "timed out");
    let mut waiter = lab.exec(gpu, "test -e done && echo slot=$COORDINATOR_SLOT; exit 7");
    waiter.after("waiting for a permit from semaphore `gpu`");
    second.send("\n");
    assert_eq!(waiter.after("slot="), freed);
    assert_eq!(waiter.end().code(), Some(7));
}

#[test]
fn another_limit_needs_a_flag_while_a_permit_is_held() {
    let lab = Lab::new();
    let (mut holder, _) = hold(&lab, "--semaphore gpu --limit 2");
    lab.expect("exec --semaphore gpu --limit 3 true", 1, "limit of 2, not 3");
    let flexible = "--semaphore gpu --limit 3 --allow-other-limits --member new";
    let (mut other, _) = hold(&lab, flexible);
    lab.expect("locks", 0, "new");
    other.send("\n");
    other.end();
    holder.send("\n");
    holder.end();
    lab.expect("exec --semaphore gpu --limit 3 true", 0, "");
}

#[test]
fn readers_share_a_lock_and_a_writer_excludes_them() {
    let lab = Lab::new();
    let (reader, _) = hold(&lab, "--read-lock db --member r");
    lab.expect("exec --read-lock db --try true", 0, "");
    lab.expect("exec --write-lock db --try true", 75, "by r (reader)\n");
    let mut writer = lab.exec("--write-lock db --member w", "test -e done && echo writing && cat");
    writer.after("waiting for write lock `db`");
    reader.send("\n");
    writer.after("writing");
    lab.expect("exec --read-lock db --try true", 75, "by w (writer)\n");
    lab.expect("exec --write-lock db --try true", 75, "by w (writer)\n");
}

#[test]
fn several_locks_are_acquired_together_or_not_at_all() {
    let lab = Lab::new();
    let _holder = hold(&lab, "--lock c --lock b --member x");
    lab.expect("exec --lock c --try true", 75, "held by x");
    for limit in ["--try", "--wait 0.1"] {
        let words = format!("exec --lock a --lock b {limit} true");
        lab.expect(&words, 75, "blocked by x (holds `b`)\n");
        lab.expect("exec --lock a --try true", 0, "");
    }
}

#[test]
fn tokens_are_listed_in_flag_order() {
    let lab = Lab::new();
    lab.expect("exec --lock a true", 0, "");
    let script = "echo tokens=$COORDINATOR_TOKEN/$COORDINATOR_TOKENS; cat";
    let mut holder = lab.exec("--lock b --lock a --lock b", script);
    let tokens = holder.after("tokens=");
    let [a, b] = ["a", "b"].map(|name| {
        let output = lab.command(&format!("locks {name} --json")).output();
        let locks: serde_json::Value = serde_json::from_slice(&output.unwrap().stdout).unwrap();
        locks[0]["token"].as_u64().unwrap()
    });
    assert_ne!(a, b);
    assert_eq!(tokens, format!("{b}/{b},{a},{b}"));
}

#[test]
fn a_suspended_holder_loses_its_lock_and_exits_with_76() {
    // On SQLite, the process could be suspended while it holds the write lock.
    let Some((_server, url)) = start_redis() else {
        return;
    };
    let lab = Lab::new();
    let modes = [
        ("--semaphore a --limit 1", "--semaphore a --limit 1"),
        ("--read-lock b", "--write-lock b"),
        ("--write-lock c", "--read-lock c"),
        ("--lock d --lock e", "--lock e"),
    ];
    let suspended = modes.map(|(mode, rival)| {
        let (holder, _) = hold(&lab, &format!("{mode} --backend {url} --ttl 3s"));
        holder.child.signal(SIGSTOP);
        (holder, rival)
    });
    for (mut holder, rival) in suspended {
        lab.expect(&format!("exec {rival} --backend {url} true"), 0, "");
        holder.child.signal(SIGCONT);
        assert_eq!(holder.end().code(), Some(76), "{}", holder.seen);
    }
}

/// Z2.
#[test]
fn a_waiter_that_is_suspended_during_a_move_does_not_run_on_the_old_store() {
    // On SQLite, the process could be suspended while it holds the write lock.
    let Some((_server, url)) = start_redis() else {
        return;
    };
    let lab = Lab::new();
    let lock = format!("--lock report --backend {url}");
    lab.expect(&format!("checkpoint reset tenants/7 --to 6 --new-item --backend {url}"), 0, "");
    let (mut holder, _) = hold(&lab, &lock);
    let mut waiter = lab.exec(&format!("{lock} --ttl 1s"), "touch ran");
    waiter.after("waiting for lock `report`");
    waiter.child.suspend();
    holder.send("\n");
    holder.end();
    // This outlasts the waiter's place in the queue.
    lab.expect(&format!("exec {lock} true"), 0, "");
    lab.expect(&format!("move sqlite:new.db --backend {url}"), 0, "");

    waiter.child.signal(SIGCONT);
    assert_eq!(waiter.end().code(), Some(1), "{}", waiter.seen);
    assert!(waiter.seen.contains("has moved"), "{}", waiter.seen);
    assert!(!lab.0.path().join("ran").exists());
}
