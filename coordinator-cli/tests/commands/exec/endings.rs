//! Which ways for a program to end leave its daemons running (W12).
#![cfg(target_os = "linux")]

use std::fs;
use std::process::Command;

use coordinator_servers::Tool;
use nix::sys::signal::Signal::{SIGTERM, SIGUSR1, SIGUSR2, SIGWINCH};

use crate::exec::background::START_DAEMON;
use crate::exec::cron::fixture::wait_for;
use crate::exec::interruptions::Jobs;
use crate::lab::Process;

const LOCK: &str = "exec --ttl 30s --lock a";
const CRON: &str = "cron --ttl 30s crontab";
const MODES: [&str; 8] = [
    LOCK,
    "exec --ttl 30s --semaphore a --limit 1",
    "exec --ttl 30s --elect a",
    "exec --ttl 30s --shards a --count 1",
    "exec --ttl 30s --dense a",
    "exec --ttl 30s --items a --items-command echo_x",
    "exec --ttl 30s --every 1s --name a",
    CRON,
];

/// Returns the exit code of `wrapper`, and whether the daemon survived.
fn outcome(jobs: &Jobs, mut wrapper: Command, ending: &str) -> (Option<i32>, bool) {
    wrapper.args(["-c", &format!("{START_DAEMON}; {ending}")]);
    let status = Process::start(wrapper).end();
    (status.code(), jobs.is_running("a"))
}

fn assert_like_flock(endings: impl IntoIterator<Item = String>) {
    let Some(bash) = Tool::Bash.or_skip() else {
        return;
    };
    let mut wrong = Vec::new();
    for ending in endings {
        let jobs = Jobs::new();
        let mut flock = jobs.lab.program("flock");
        flock.arg("lock").arg(&bash);
        let expected = outcome(&jobs, flock, &ending);
        assert!(expected.1, "{ending}: the daemon didn't start");

        let jobs = Jobs::new();
        let mut exec = jobs.lab.command(LOCK);
        exec.args(["--leave-daemons", "--"]).arg(&bash);
        let actual = outcome(&jobs, exec, &ending);
        if actual != expected {
            wrong.push(format!("{ending}: {actual:?} instead of {expected:?}"));
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn with_leave_daemons_ordinary_endings_have_the_same_outcome_as_under_flock() {
    let failures = [
        "set -e; timeout 0.01 cat hold; echo unreachable",
        "set -o pipefail; yes | grep -q y",
        "./missing; exit",
        "./hold; exit",
        "ulimit -c 0; sh -c 'kill -SEGV $$'; exit",
        "trap : HUP INT TERM; kill -HUP $$; kill -INT $$; kill $$; exit 3",
    ];
    let exits = [0, 1, 2, 125, 128, 129, 131, 138, 192, 255].map(|code| format!("exit {code}"));
    assert_like_flock(failures.map(String::from).into_iter().chain(exits));
}

/// Starts a program whose first run starts a daemon and then runs `ending`. Daemons may stay.
fn start(jobs: &Jobs, mode: &str, ending: &str) -> Process {
    let program = format!(
        "#!/bin/sh\nmkdir once 2> /dev/null || {{ echo '<again>'; exec cat hold; }}\n\
         {START_DAEMON}; {ending}"
    );
    jobs.lab.script("program", &program);
    let crontab = "# coordinator: name=a leave-daemons\n@every 1s exec ./program";
    fs::write(jobs.path("crontab"), crontab).unwrap();
    let mut command = jobs.lab.command(mode);
    command.args(["--drain-timeout", "100ms"]);
    if mode != CRON {
        command.args(["--leave-daemons", "./program"]);
    }
    Process::start(command)
}

/// Waits for the first run to end, and checks that it was reported with `code`.
fn expect_failure(member: &mut Process, mode: &str, code: i32) {
    if ["--items", "--every", CRON].iter().any(|it| mode.contains(it)) {
        member.until_printed("<again>");
        member.until_printed(&format!("exit code {code}"));
        assert!(!member.seen.contains("interrupted"), "{}", member.seen);
        member.child.signal(SIGTERM);
        member.end();
    } else {
        assert_eq!(member.end().code(), Some(code), "{mode}: {}", member.seen);
    }
}

#[test]
fn every_mode_kills_daemons_after_the_same_endings() {
    for (ending, code, survives) in [
        ("exit 124", 124, true),
        ("exit 163", 163, true),
        // A real-time signal.
        ("kill -35 $$", 163, false),
        ("exit 130", 130, false),
        ("exit 137", 137, false),
        ("exit 143", 143, false),
    ] {
        for mode in MODES {
            let jobs = Jobs::new();
            expect_failure(&mut start(&jobs, mode, ending), mode, code);
            assert_eq!(jobs.is_running("a"), survives, "{mode}: {ending}");
        }
    }
}

#[test]
fn a_forwarded_notification_is_not_held_against_a_later_exit() {
    for mode in MODES.into_iter().filter(|it| *it != CRON) {
        for (signal, code) in [(SIGUSR1, 3), (SIGUSR2, 140), (SIGWINCH, 156)] {
            let jobs = Jobs::new();
            let ending = format!(
                r#"cat hold & trap "kill $!" USR1 USR2 WINCH; echo ready; wait; exit {code}"#
            );
            let mut member = start(&jobs, mode, &ending);
            member.after("ready");
            member.child.signal(signal);
            expect_failure(&mut member, mode, code);
            assert!(jobs.is_running("a"), "{mode}: {signal}");
        }
    }
}

#[test]
fn a_crontab_job_that_reports_an_interruption_does_not_wait_for_its_background_work() {
    let jobs = Jobs::new();
    let crontab = format!("# coordinator: name=a\n@yearly {START_DAEMON}; exit 137");
    fs::write(jobs.path("crontab"), crontab).unwrap();
    let mut member = Process::start(jobs.lab.command(CRON));
    wait_for("the schedule", || {
        let output = jobs.lab.command("schedule run a").output().unwrap();
        output.status.success().then_some(())
    });
    member.after("exit code 137");
    assert!(!jobs.is_running("a"));
}

#[test]
fn a_daemon_that_is_left_running_is_named_in_the_log() {
    let is_one_off = |mode: &&str| mode.contains("--lock") || mode.contains("--semaphore");
    for mode in MODES.into_iter().filter(|it| !is_one_off(it)) {
        let jobs = Jobs::new();
        let server = "#!/bin/sh\necho server=$$; read line < hold";
        jobs.lab.script("server", server);
        let mut member = start(&jobs, mode, "(setsid ./server 2>&1 &) | head -n 1");
        let pid = member.after("server=");
        let message = member.after("the program exited and left");
        assert!(message.contains(&format!("`server` (PID {pid})")), "{message}");
        member.child.signal(SIGTERM);
        member.end();
    }
}

/// The system's cron would mail any output.
#[test]
fn a_daemon_that_is_started_under_a_lock_is_not_logged() {
    let jobs = Jobs::new();
    jobs.lab.expect("migrate --backend sqlite:fleet.db", 0, "");
    let mut deploy = jobs.lab.exec("--lock a --ttl 30s --backend sqlite:fleet.db", START_DAEMON);
    assert!(deploy.end().success() && jobs.is_running("a"));
    assert!(!deploy.seen.contains("coordinator:"), "{}", deploy.seen);
}

/// W12.
#[test]
fn kill_descendants_leaves_nothing_for_the_next_holder_in_any_mode() {
    for mode in MODES.into_iter().filter(|it| *it != CRON) {
        for code in [0, 1] {
            // A finished item doesn't run again.
            if code == 0 && mode.contains("--items") {
                continue;
            }
            let jobs = Jobs::new();
            jobs.lab.script("ssh-agent", "#!/bin/sh\n./job b; :");
            let program = format!(
                "#!/bin/sh\nif ! mkdir once 2> /dev/null; then\n\
                 flock -n a.guard flock -n b.guard true; echo survivors=$?; exec cat hold; fi\n\
                 {START_DAEMON}; (setsid ./ssh-agent 2>&1 &) | head -n 1\n\
                 mkfifo go; echo ready; read line < go; exit {code}"
            );
            jobs.lab.script("program", &program);
            let words = format!("{mode} --kill-descendants --drain-timeout 100ms ./program");
            let mut first = Process::start(jobs.lab.command(&words));
            first.after("ready");
            let repeats = mode.contains("--items") || mode.contains("--every");
            // In the shard modes, a second member could restart the first one's program.
            let waits = !repeats && !mode.contains("--dense") && !mode.contains("--shards");
            let standby = waits.then(|| Process::start(jobs.lab.command(&words)));
            fs::write(jobs.path("go"), "\n").unwrap();
            if !repeats {
                assert_eq!(first.end().code(), Some(code), "{mode}: {}", first.seen);
                assert!(!first.seen.contains("killing") && !first.seen.contains("and left"));
            }
            let mut next = match standby {
                Some(standby) => standby,
                None if repeats => first,
                None => Process::start(jobs.lab.command(&words)),
            };
            assert_eq!(next.after("survivors="), "0", "{mode}: exit {code}");
            next.child.signal(SIGTERM);
            next.end();
        }
    }
}

#[test]
fn processes_that_end_with_the_program_are_not_named_as_daemons() {
    for ending in ["exit 0", "exit 1", "exit 143"] {
        let jobs = Jobs::new();
        let script = format!("cat hold & {ending}");
        let mut leader = jobs.lab.exec("--elect a --ttl 30s --drain-timeout 100ms", &script);
        leader.end();
        assert!(!leader.seen.contains("and left"), "{}", leader.seen);
    }
}

mod extended {
    use super::*;

    #[test]
    fn all_but_three_exit_codes_have_the_same_outcome_as_under_flock() {
        let codes = (0..=255).filter(|code| ![130, 137, 143].contains(code));
        assert_like_flock(codes.map(|code| format!("exit {code}")));
    }
}
