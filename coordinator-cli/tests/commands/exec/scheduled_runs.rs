//! How `exec --every` starts, stops, retries and records runs.

use std::fs;
use std::os::unix::fs::symlink;
use std::time::{Duration, Instant};

use nix::sys::signal::Signal::SIGTERM;

use crate::lab::{Lab, Process};

const EVERY: &str = "--every *_*_*_*_*_* --name job --ttl 30s";
const EXITS_CLEANLY: &str = "trap 'exit 0' TERM; echo ready; while :; do sleep 0.1; done";

/// Starts a member whose schedule only runs on request.
fn on_request(lab: &Lab, options: &str, script: &str) -> Process {
    let options = format!("--every 0_0_29_2_* --name job --ttl 30s {options}");
    lab.exec(&options, script)
}

fn request_run(lab: &Lab, leader: &mut Process) {
    leader.after("next run");
    lab.expect("schedule run job", 0, "");
}

#[test]
fn a_run_may_finish_during_a_shutdown_or_handoff() {
    for request in [None, Some("drain a"), Some("resign schedule/job")] {
        let lab = Lab::new();
        let options = format!("{EVERY} --member a --drain-timeout 1h");
        let mut member = lab.exec(&options, "echo ready; read line; echo completed");
        member.after("ready");
        let operator = request.map(|words| Process::start(lab.command(words)));
        if operator.is_none() {
            member.child.signal(SIGTERM);
        }
        member.after("run to finish");
        member.send("\n");
        member.after("completed");
        member.after("succeeded");
    }
}

#[test]
fn a_run_that_outlasts_the_drain_is_interrupted_even_if_it_exits_cleanly() {
    let lab = Lab::new();
    let mut member = lab.exec(&format!("{EVERY} --drain-timeout 3s"), EXITS_CLEANLY);
    member.after("ready");
    let began = Instant::now();
    member.child.signal(SIGTERM);
    member.end();
    lab.expect("schedules job --json", 0, "\"interrupted\"");
    assert!(began.elapsed() >= Duration::from_secs(3));
    lab.expect("schedule history job", 0, "asked to stop");
}

#[test]
fn a_run_that_ignores_sigterm_is_killed_and_retried_elsewhere() {
    let lab = Lab::new();
    let options = "--drain-timeout 0 --kill-after 100ms --retry-interrupted";
    let script = "trap '' TERM; echo attempt=$COORDINATOR_ATTEMPT $COORDINATOR_DUE; exec cat";
    let mut first = on_request(&lab, options, script);
    request_run(&lab, &mut first);
    let due = first.after("attempt=1");
    first.child.signal(SIGTERM);
    first.end();
    assert_eq!(on_request(&lab, options, script).after("attempt=2"), due);
}

#[test]
fn a_hung_run_times_out_and_is_retried() {
    let lab = Lab::new();
    let options = "--timeout 200ms --retries 1 --retry-delay 10ms --jitter 1s --keep-runs 5";
    let mut member = on_request(&lab, options, "exec cat");
    request_run(&lab, &mut member);
    member.after("timed out");
    member.after("attempt 2");
    lab.expect("schedules job --json", 0, "\"timed_out\"");
}

#[test]
fn a_run_that_cannot_start_goes_to_another_member() {
    let lab = Lab::new();
    lab.script("broken", "#!/no/such/shell\n");
    // A member only offers the run if it knows of a peer, and it may not have noticed a new one yet.
    let mut peer = lab.exec("--elect other --ttl 30s", "echo ready; cat");
    peer.after("ready");
    let words = "exec --every 0_0_29_2_* --name job --ttl 30s ./broken";
    let mut broken = Process::start(lab.command(words));
    broken.after("next run");
    let mut healthy = on_request(&lab, "--member healthy", "echo completed");
    healthy.after("is waiting");
    lab.expect("schedule run job", 0, "");
    broken.after("its interpreter `/no/such/shell` does not exist");
    healthy.after("completed");
}

#[test]
fn a_broken_member_does_not_keep_the_schedule() {
    for script in ["#!/no/such/shell\n", "#!/usr/bin/env no-such-shell\n"] {
        let lab = Lab::new();
        lab.script("broken", script);
        let mut broken = Process::start(lab.command(&format!("exec {EVERY} ./broken")));
        broken.after("failed");
        lab.exec(EVERY, "echo completed").after("completed");
    }
}

#[test]
fn other_modes_exit_if_the_program_cannot_start() {
    let lab = Lab::new();
    lab.script("broken", "#!/bin/sh\r\n");
    for mode in ["--elect a", "--lock a", "--shards a --count 1", "--dense b"] {
        lab.expect(&format!("exec {mode} ./broken"), 126, "Windows line endings");
    }
}

#[test]
fn a_sole_member_recovers_once_its_program_is_repaired() {
    let lab = Lab::new();
    lab.script("job", "#!./shell\necho completed $COORDINATOR_SCHEDULE\n");
    let mut member = Process::start(lab.command("exec --every 1s --name sync ./job"));
    member.after("does not exist");
    symlink("/bin/sh", lab.0.path().join("shell")).unwrap();
    member.after("completed sync");
}

#[test]
fn mistakes_are_reported_before_connecting() {
    let lab = Lab::new();
    for (words, code, advice) in [
        ("--every never --name a", 1, "never"),
        ("--every 2d --name a --time-zone Nowhere", 1, "Nowhere"),
        ("--every 2d --name a --timeout 0", 1, "--timeout"),
        ("--every 2d --name a --keep-runs 0", 2, "1..=250"),
        ("--lock a --timeout 1s", 2, "cannot be used with"),
        ("--elect a --name a", 2, "cannot be used with"),
    ] {
        let text = lab.expect(&format!("exec {words} true"), code, advice);
        assert!(!text.contains("waiting"), "{text}");
    }
    assert_eq!(fs::read_dir(&lab.0).unwrap().count(), 0);
}
