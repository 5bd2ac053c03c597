//! Processes that outlast a run: agents, daemons, and those that we aren't allowed to kill.
#![cfg(target_os = "linux")]

use std::fs;
use std::process::Command;

use nix::sys::signal::Signal::{SIGKILL, SIGTERM};
use serde_json::Value;

use crate::exec::cron::fixture::wait_for;
use crate::exec::interruptions::Jobs;
use crate::lab::{Process, binary};

const STORE: &str = "--backend sqlite:fleet.db?max_ttl_seconds=600";

fn start_cron(jobs: &Jobs, settings: &str, command: &str) -> Process {
    let crontab = format!("# coordinator: name=job {settings}\n@every 1s echo '<run>'; {command}");
    fs::write(jobs.path("crontab"), crontab).unwrap();
    Process::start(jobs.lab.command("cron crontab --ttl 30s --drain-timeout 5m"))
}

#[test]
fn a_crontab_job_leaves_agents_running_and_other_daemons_on_request() {
    for (settings, command) in [
        ("", "(setsid ./gpg-agent &)"),
        ("", "(setsid ./ssh-agent &)"),
        ("leave-daemons", "(setsid ./job a &)"),
        ("leave-daemons", "setsid ./job a &"),
    ] {
        let jobs = Jobs::new();
        for agent in ["gpg-agent", "ssh-agent"] {
            jobs.lab.script(agent, "#!/bin/sh\n./job a; :");
        }
        let mut member = start_cron(&jobs, settings, command);
        member.after("<a> began");
        member.after("<run>");
        member.child.signal(SIGTERM);
        member.child.0.wait().unwrap();
        assert!(jobs.is_running("a"), "{command}");
        jobs.lab.expect("schedule history job", 0, "succeeded");
    }
}

#[test]
fn a_run_that_outlasts_its_shell_names_what_it_waits_for() {
    for (settings, wrapper) in [("", "setsid"), ("leave-daemons", "nohup")] {
        let jobs = Jobs::new();
        let command = format!("{wrapper} cat hold & echo pid=$!");
        let mut member = start_cron(&jobs, settings, &command);
        let pid = member.after("pid=");
        let names = member.after("the run is waiting for");
        assert!(names.contains(&format!("` (PID {pid})")), "{names}");
        assert_eq!(member.seen.matches("<run>").count(), 1);
    }
}

#[test]
fn a_timeout_names_the_leftover_processes_only_if_the_shell_has_exited() {
    let daemon = "(setsid ./master &)";
    for (command, is_named) in [
        (daemon.to_owned(), true),
        // Their names alone would fill the detail.
        ([daemon; 12].join("; "), true),
        (format!("{daemon}; cat hold"), false),
    ] {
        let jobs = Jobs::new();
        jobs.lab.script("master", "#!/bin/sh\nread line < hold");
        let _member = start_cron(&jobs, "timeout=2s", &command);
        // On a slow machine, a run can time out before the shell exits.
        wait_for("the detail of a timeout", || {
            let output = jobs.lab.command("schedule history job --json").output();
            let runs: Vec<Value> = serde_json::from_slice(&output.unwrap().stdout).ok()?;
            let timed_out = runs.iter().rfind(|run| run["outcome"] == "timed_out")?;
            let detail = timed_out["detail"].as_str().unwrap();
            assert!(is_named || detail == "timed out after 2s", "{detail}");
            let names_both = detail.contains("`master` (PID") && detail.contains("`leave-daemons`");
            (names_both == is_named).then_some(())
        });
    }
}

/// W12.
#[test]
fn a_program_that_exits_on_the_change_signal_leaves_nothing_behind() {
    let jobs = Jobs::new();
    let options = "--shards k --count 4 --ttl 30s";
    let script = "trap 'exit 0' HUP; mkdir once && setsid ./job a & wait";
    let mut first = jobs.lab.exec(&format!("{options} --on-change hup"), script);
    first.after("<a> began");
    let mut second = jobs.lab.exec(options, "echo '<second>'; exec cat");
    second.after("<second>");
    assert!(!jobs.is_running("a"));
}

/// W9.
#[test]
fn a_nested_exec_releases_its_lock_when_the_outer_one_is_killed() {
    let jobs = Jobs::new();
    let options = format!("{STORE} --ttl 600s --lock");
    let inner = format!("'{}' exec {options} inner ./job a; :", binary());
    let mut outer = jobs.lab.exec(&format!("{options} outer"), &inner);
    outer.after("<a> began");
    outer.child.signal(SIGKILL);
    outer.end();
    let next = format!("exec {options} inner --try echo free");
    jobs.lab.expect(&next, 0, "free");
}

/// Runs the command without the privilege to signal another user's processes, such as those that
/// `sudo` starts.
fn unprivileged(jobs: &Jobs) -> Option<Command> {
    let without_kill = ["--bounding-set", "-kill", "--inh-caps", "-kill"];
    let mut probe = jobs.lab.program("setpriv");
    probe.args(without_kill).args(["--reuid", "65534", "true"]);
    if !rustix::process::geteuid().is_root() || !probe.output().is_ok_and(|it| it.status.success())
    {
        coordinator_servers::skip::skip("changing the user requires root and `setpriv`");
        return None;
    }
    let mut command = jobs.lab.program("setpriv");
    command.args(without_kill).arg(binary());
    Some(command)
}

/// W12.
#[test]
fn an_unstoppable_daemon_does_not_keep_the_lock_after_an_ordinary_exit() {
    for code in [0, 1, 124, 129, 141] {
        let jobs = Jobs::new();
        let Some(mut command) = unprivileged(&jobs) else {
            return;
        };
        let lock = format!("exec {STORE} --ttl 600s --lock a");
        command.args(lock.split(' ')).args((code != 0).then_some("--leave-daemons"));
        command.args(["--", "sh", "-c"]);
        command.arg(format!("setsid setpriv --reuid 65534 ./job a & read line; exit {code}"));
        let mut holder = Process::start(command);
        holder.after("<a> began");
        holder.send("\n");
        let status = wait_for("the exit", || holder.child.0.try_wait().unwrap());
        assert_eq!(status.code(), Some(code));
        assert!(jobs.is_running("a"));
        jobs.lab.expect(&format!("{lock} --try echo free"), 0, "free");
    }
}

/// Starts a supervisor that can't signal its program's child.
fn start_unstoppable(jobs: &Jobs, options: &str) -> Option<(Process, String)> {
    let mut command = unprivileged(jobs)?;
    command.args(format!("exec {STORE} --drain-timeout 100ms {options} -- sh -c").split(' '));
    command.arg("setsid setpriv --reuid 65534 sh -c 'echo pid=$$; read line' < hold; :");
    let mut process = Process::start(command);
    let name = format!("`sh` (PID {})", process.after("pid="));
    Some((process, name))
}

/// W1, W9.
#[test]
fn a_lease_is_not_released_until_an_unstoppable_process_exits() {
    for (mode, list, signal) in [
        ("--lock a", "locks", SIGTERM),
        ("--lock a", "locks", SIGKILL),
        ("--every 1s --name a", "leaders", SIGTERM),
    ] {
        let mut jobs = Jobs::new();
        let options = format!("{mode} --ttl 600s --member stuck");
        let Some((mut holder, name)) = start_unstoppable(&jobs, &options) else {
            return;
        };
        holder.child.signal(signal);
        assert!(!holder.child.0.wait().unwrap().success());
        let list = format!("{STORE} {list}");
        jobs.lab.expect(&list, 0, "stuck");
        holder.after(&format!("cannot stop {name}"));
        jobs.end();
        holder.end();
        assert!(!jobs.lab.expect(&list, 0, "").contains("stuck"));
    }
}

#[test]
fn a_run_that_cannot_be_stopped_at_its_timeout_delays_the_next() {
    let jobs = Jobs::new();
    let options = "--every 1s --name a --timeout 2s --ttl 600s --on-failure env";
    let Some((mut member, name)) = start_unstoppable(&jobs, options) else {
        return;
    };
    member.after(&format!("COORDINATOR_DETAIL=cannot stop {name}"));
    let mut clock = jobs.lab.exec(&format!("{STORE} --every 1s --name b"), "echo tick");
    for _ in 0..5 {
        clock.after("tick");
    }
    let history = jobs.lab.expect(&format!("{STORE} schedule history a"), 0, "running");
    assert!(!history.contains("timed out"), "{history}");
}
