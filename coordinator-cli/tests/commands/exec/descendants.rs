//! A program is its whole process tree, however its descendants detach themselves.
#![cfg(target_os = "linux")]

use std::fmt::Write as _;
use std::fs::{self, File};

use nix::sys::signal::Signal::{SIGKILL, SIGTERM};

use crate::exec::cron::fixture::wait_for;
use crate::exec::killed::helper;
use crate::lab::{Lab, Process};

/// Ways to start `./job` outside the shell's process group, or beyond the shell's lifetime.
const ESCAPES: [&str; 5] = [
    "timeout 30m ./job",
    "./job &",
    "nohup ./job 2>&1 &",
    "setsid ./job &",
    "(env -i $(command -v setsid) ./job &)",
];

/// The job ignores SIGTERM, and holds a file lock until the file `go` exists.
fn lab_with_job() -> Lab {
    let lab = Lab::new();
    lab.script(
        "job",
        "#!/bin/sh\ntrap '' TERM; exec 9> guard; flock -n 9 || echo OVERLAP; echo job began\n\
         until [ -e go ] || [ ! -e job ]; do sleep 0.05 9>&-; done; echo job ended",
    );
    lab
}

fn is_job_running(lab: &Lab) -> bool {
    File::open(lab.0.path().join("guard")).unwrap().try_lock().is_err()
}

fn start_cron(lab: &Lab, command: &str, flags: &str) -> Process {
    let crontab = format!(
        "# coordinator: name=tick\n@every 1s echo tick\n# coordinator: name=job\n@every 1s {command}"
    );
    fs::write(lab.0.path().join("crontab"), crontab).unwrap();
    let mut member = Process::start(lab.command(&format!("cron crontab --ttl 30s {flags}")));
    member.after("job began");
    member
}

#[test]
fn a_crontab_job_lasts_until_its_background_work_ends() {
    for command in ESCAPES {
        let lab = lab_with_job();
        let mut member = start_cron(&lab, command, "--drain-timeout 5m");
        for _ in 0..3 {
            member.after("tick");
        }
        assert_eq!(member.seen.matches("job began").count(), 1, "{command}");
        fs::write(lab.0.path().join("go"), "").unwrap();
        member.after("job ended");
        member.after("job began");
        assert!(!member.seen.contains("OVERLAP"), "{command}");
    }
}

#[test]
fn a_job_fails_if_the_command_that_it_left_in_the_background_does() {
    let lab = Lab::new();
    lab.script("fail", "#!/bin/sh\nexit 3");
    lab.script("die", "#!/bin/sh\nkill -9 $$");
    let jobs = [
        ("./fail &", "exit code 3"),
        ("nohup ./fail >/dev/null 2>&1 & # note", "exit code 3"),
        ("./fail &>/dev/null", "exit code 3"),
        ("nohup ./die &>/dev/null &", "exit code 137"),
        ("./fail 'a'&>$(echo log | cat)", "exit code 3"),
        ("./fail &# note", "exit code 3"),
        ("cd . && setsid ./fail", "exit code 3"),
        ("sleep 1000 & kill $! &>/dev/null", "succeeded"),
        ("./die &", "exit code 137"),
        ("true &", "succeeded"),
        // The shell has dealt with this one.
        ("sleep 1000 & kill $!", "succeeded"),
    ];
    let mut crontab = String::new();
    for shell in ["sh", "bash"] {
        writeln!(crontab, "SHELL={shell}").unwrap();
        for (at, (command, _)) in jobs.iter().enumerate() {
            writeln!(crontab, "# coordinator: name={shell}{at}\n@every 1s {command}").unwrap();
        }
    }
    fs::write(lab.0.path().join("crontab"), crontab).unwrap();
    let _member = Process::start(lab.command("cron crontab --ttl 30s"));
    for shell in ["sh", "bash"] {
        for (at, (command, outcome)) in jobs.iter().enumerate() {
            let history = wait_for("a finished run", || {
                let output = lab.command(&format!("schedule history {shell}{at}")).output();
                let text = String::from_utf8(output.unwrap().stdout).unwrap();
                (text.contains("succeeded") || text.contains("exit code")).then_some(text)
            });
            assert!(history.contains(outcome), "{shell}: {command}\n{history}");
        }
    }
}

#[test]
fn a_stopped_job_leaves_no_process_and_is_not_a_success() {
    for command in ESCAPES {
        let lab = lab_with_job();
        let mut member = start_cron(&lab, command, "--drain-timeout 1s --kill-after 100ms");
        member.child.signal(SIGTERM);
        member.child.0.wait().unwrap();
        assert!(!is_job_running(&lab), "{command}");
        let history = lab.expect("schedule history job", 0, "interrupted");
        assert!(!history.contains("succeeded"), "{command}: {history}");
    }
}

/// W9.
#[test]
fn each_helper_kills_the_descendants_of_a_killed_supervisor() {
    for other_helper in ["lease-watchdog", "lease-releaser"] {
        for command in ESCAPES {
            let lab = lab_with_job();
            let mut leader = lab.exec("--lock a --ttl 30s", &format!("{command}\nsleep 1000"));
            leader.after("job began");
            let other = helper(&leader, other_helper);
            leader.child.suspend();
            nix::sys::signal::kill(other, SIGKILL).unwrap();
            leader.child.signal(SIGKILL);
            leader.end();
            assert!(!leader.seen.contains("job ended"), "{command}");
        }
    }
}

#[test]
fn exec_leaves_a_daemon_running_if_its_program_exits_by_itself() {
    let lab = lab_with_job();
    let mut process = lab.exec("--lock a", "setsid ./job & read line");
    process.after("job began");
    process.send("\n");
    assert!(process.child.0.wait().unwrap().success());
    assert!(is_job_running(&lab));
    fs::write(lab.0.path().join("go"), "").unwrap();
    process.after("job ended");
}
