//! Running in containers and under service managers.
#![cfg(target_os = "linux")]

use std::fs;
use std::os::unix::net::UnixDatagram;
use std::os::unix::process::ExitStatusExt as _;
use std::time::Instant;

use coordinator_servers::Tool;
use nix::sys::signal::Signal::{
    SIGCONT, SIGHUP, SIGQUIT, SIGSTOP, SIGTERM, SIGUSR1, SIGUSR2, SIGWINCH,
};
use nix::sys::signal::kill;
use nix::unistd::Pid;

use crate::lab::{Lab, MAX_WAIT, Process, binary};

const IDLE: &str = "echo ready; while :; do sleep 0.1; done";

/// Runs `exec` from a shell script, which refers to the whole command as `"$@"`.
fn from_shell(lab: &Lab, wrapper: &str, options: &str, script: &str) -> Process {
    let mut command = lab.program("sh");
    command.args(["-c", wrapper, "sh", &binary(), "exec", "--ttl", "30s"]);
    command.args(options.split(' ').map(|word| word.replace('_', " ")));
    command.args(["--", "sh", "-c", script]);
    Process::start(command)
}

/// Returns a wrapper that runs the command as PID 1, after `setup`.
fn container(setup: &str) -> Option<String> {
    let unshare = Tool::PidNamespace.or_skip()?;
    let unshare = unshare.display();
    Some(format!(
        r#"exec {unshare} -rp --kill-child --mount-proc sh -c '{setup} exec "$@"' sh "$@""#
    ))
}

/// Returns a wrapper that runs the command after some Python statements.
pub(crate) fn after_python(setup: &str) -> Option<String> {
    let python = Tool::Python.or_skip()?;
    let code = format!(
        "import os, pty, sys\nfrom signal import *\n{setup}\nos.execv(sys.argv[1], sys.argv[1:])"
    );
    Some(format!(r#"exec {} -c '{code}' "$@""#, python.display()))
}

pub(crate) fn children(process: &Process) -> Vec<Pid> {
    children_of(Pid::from_raw(process.child.0.id().cast_signed()))
}

/// Returns the supervisor's helpers and the program's main process.
fn helpers_and_program(process: &Process) -> Vec<Pid> {
    let helpers = children(process);
    let programs = helpers.iter().flat_map(|it| children_of(*it)).collect();
    [helpers, programs].concat()
}

fn children_of(parent: Pid) -> Vec<Pid> {
    let parent = format!("\nPPid:\t{parent}\n");
    let child = |entry: fs::DirEntry| {
        let pid = entry.file_name().to_str()?.parse().ok()?;
        let status = fs::read_to_string(entry.path().join("status")).ok()?;
        status.contains(&parent).then(|| Pid::from_raw(pid))
    };
    fs::read_dir("/proc").unwrap().flatten().filter_map(child).collect()
}

/// Sends SIGTERM to the supervisor and some of its children. Suspending it makes that atomic.
fn terminate_with(process: &mut Process, children: &[Pid], reaction: Option<&str>) {
    process.child.signal(SIGSTOP);
    for &child in children {
        kill(child, SIGTERM).unwrap();
    }
    process.child.signal(SIGTERM);
    if let Some(text) = reaction {
        process.after(text);
    }
    process.child.signal(SIGCONT);
}

#[test]
fn containers_that_share_a_hostname_get_different_names() {
    let Some(wrapper) = container("") else { return };
    let lab = Lab::new();
    let names = ["--elect a", "--elect b"].map(|mode| {
        let mut process = from_shell(&lab, &wrapper, mode, "echo name=$COORDINATOR_MEMBER; cat");
        (process.after("name="), process)
    });
    assert_ne!(names[0].0, names[1].0);
}

#[test]
fn a_generated_name_needs_no_quotes_and_does_not_look_like_a_flag() {
    let (Some(unshare), Some(python)) = (Tool::PidNamespace.or_skip(), Tool::Python.or_skip())
    else {
        return;
    };
    let code = r#"import os, socket, sys
socket.sethostname("-web 1"); os.execv(sys.argv[1], sys.argv[1:])"#;
    let wrapper =
        format!(r#"exec {} -ru {} -c '{code}' "$@""#, unshare.display(), python.display());
    let lab = Lab::new();
    let mut process = from_shell(&lab, &wrapper, "--lock a", "echo $COORDINATOR_MEMBER");
    assert!(process.end().success());
    assert!(process.seen.lines().any(|line| line.starts_with("web1-")), "{}", process.seen);
}

#[test]
fn pid_1_reaps_orphans_while_no_program_is_running() {
    // A zombie keeps its entry in /proc.
    let setup = "exec 3<&0; read line <&3 & orphan=$!
        (while [ -e /proc/$orphan ]; do sleep 0.1; done; echo reaped) &";
    let Some(wrapper) = container(setup) else {
        return;
    };
    let lab = Lab::new();
    let mut process = from_shell(&lab, &wrapper, "--every @yearly --name a", "true");
    process.after("`a`");
    process.send("\n");
    process.after("reaped");
}

#[test]
fn signals_reach_the_program_and_only_sigquit_stops_a_standby() {
    // The test itself may be running under `nohup` or in the background.
    let Some(wrapper) = after_python("signal(SIGHUP, SIG_DFL); signal(SIGQUIT, SIG_DFL)") else {
        return;
    };
    let lab = Lab::new();
    let script =
        format!(r#"for s in HUP QUIT USR1 USR2 WINCH; do trap "echo got SIG$s" $s; done; {IDLE}"#);
    let mut leader = from_shell(&lab, &wrapper, "--elect a", &script);
    leader.after("ready");
    for signal in [SIGHUP, SIGQUIT, SIGUSR1, SIGUSR2, SIGWINCH] {
        leader.child.signal(signal);
        leader.after(&format!("got {signal}"));
    }
    let mut standby = from_shell(&lab, &wrapper, "--elect a", &script);
    standby.after("`a`");
    for signal in [SIGHUP, SIGUSR1, SIGUSR2] {
        standby.child.signal(signal);
        standby.after(&format!("ignoring {signal}"));
    }
    standby.child.signal(SIGQUIT);
    assert_eq!(standby.end().code(), Some(131));
}

#[test]
fn nohup_protects_a_program_that_does_not_handle_sighup() {
    let lab = Lab::new();
    let script = format!("trap 'exit 7' USR1; {IDLE}");
    let mut process = from_shell(&lab, r#"exec nohup "$@""#, "--lock a", &script);
    process.after("ready");
    process.child.signal(SIGHUP);
    process.child.signal(SIGUSR1);
    assert_eq!(process.end().code(), Some(7));
}

#[test]
fn closing_the_terminal_stops_a_standby() {
    let setup = "signal(SIGHUP, SIG_DFL); log = os.dup(2); child, terminal = pty.fork()
if child: input(); os.close(terminal); sys.exit(os.WTERMSIG(os.wait()[1]) + 128)
os.dup2(log, 2)";
    let Some(wrapper) = after_python(setup) else {
        return;
    };
    let lab = Lab::new();
    let mut process = from_shell(&lab, &wrapper, "--every @yearly --name a", "true");
    process.after("`a`");
    process.send("\n");
    assert_eq!(process.end().code(), Some(129));
}

#[test]
fn signals_that_were_blocked_or_ignored_at_startup_still_work() {
    for setup in [
        "pthread_sigmask(SIG_BLOCK, valid_signals())",
        "signal(SIGTERM, SIG_IGN); signal(SIGCHLD, SIG_IGN)",
    ] {
        let Some(wrapper) = after_python(setup) else {
            return;
        };
        let lab = Lab::new();
        let script = "sh -c 'kill -PIPE $$'; echo code=$?; exec cat";
        let mut process = from_shell(&lab, &wrapper, "--lock a --drain-timeout 1h", script);
        assert_eq!(process.after("code="), "141");
        process.child.signal(SIGTERM);
        assert_eq!(process.end().signal(), Some(SIGTERM as i32));
    }
}

#[test]
fn sigterm_is_not_repeated_if_every_process_received_it() {
    let lab = Lab::new();
    let script = format!("trap 'echo got TERM' TERM; {IDLE}");
    let mut process = lab.exec("--lock a --ttl 30s --drain-timeout 1s", &script);
    process.after("ready");
    let all = helpers_and_program(&process);
    terminate_with(&mut process, &all, Some("got TERM"));
    process.end();
    assert_eq!(process.seen.matches("got TERM").count(), 1);
}

#[test]
fn sigterm_is_passed_on_if_processes_were_selected_by_executable() {
    let lab = Lab::new();
    let mut process = lab.exec("--lock a --ttl 30s --drain-timeout 1h", IDLE);
    process.after("ready");
    let executable = |path: String| fs::canonicalize(path).unwrap();
    let mut helpers = children(&process);
    helpers.retain(|pid| executable(format!("/proc/{pid}/exe")) == executable(binary()));
    terminate_with(&mut process, &helpers, None);
    assert_eq!(process.end().signal(), Some(SIGTERM as i32));
}

#[test]
fn sigterm_is_delayed_only_while_its_sender_may_still_signal_the_program() {
    for (ending, is_delayed) in [("exit", false), ("read line", false), ("kill -STOP $$", true)] {
        let lab = Lab::new();
        let wrapper = r#"exec env COORDINATOR_LOG=coordinator::=debug "$@""#;
        let mut process = from_shell(&lab, wrapper, "--lock a --drain-timeout 1h", IDLE);
        process.after("ready");
        process.child.signal(SIGSTOP);
        let mut sender = lab.program("sh");
        let script = format!("kill {}; echo sent; {ending}", process.child.0.id());
        sender.args(["-c", &script]);
        let mut sender = Process::start(sender);
        sender.after("sent");
        let (stat, began) = (format!("/proc/{}/stat", sender.child.0.id()), Instant::now());
        let states = if is_delayed { [") T"; 2] } else { [") S", ") Z"] };
        let has_settled = |stat: String| states.iter().any(|state| stat.contains(state));
        while !has_settled(fs::read_to_string(&stat).unwrap()) {
            assert!(began.elapsed() < MAX_WAIT, "the sender is still running");
            std::thread::yield_now();
        }
        process.child.signal(SIGCONT);
        assert_eq!(process.end().signal(), Some(SIGTERM as i32));
        let seen = &process.seen;
        assert_eq!(seen.contains("delaying"), is_delayed, "{ending}: {seen}");
    }
}

#[test]
fn sigterm_is_delayed_if_the_main_process_of_the_unit_forwarded_it() {
    let lab = Lab::new();
    let mut sender = lab.program("sh");
    sender.args(["-c", "read pid; kill $pid"]);
    let mut sender = Process::start(sender);
    let wrapper = format!(
        r#"exec env SYSTEMD_EXEC_PID={} COORDINATOR_LOG=coordinator::=debug "$@""#,
        sender.child.0.id()
    );
    let mut process = from_shell(&lab, &wrapper, "--lock a --drain-timeout 1h", IDLE);
    process.after("ready");
    process.child.signal(SIGSTOP);
    sender.send(&format!("{}\n", process.child.0.id()));
    sender.end();
    process.child.signal(SIGCONT);
    process.after("delaying");
    assert_eq!(process.end().signal(), Some(SIGTERM as i32));
}

#[test]
fn a_run_that_the_service_manager_stopped_is_interrupted() {
    let lab = Lab::new();
    let script = format!("trap 'echo got TERM; exit 0' TERM; {IDLE}");
    let mut process = lab.exec("--every *_*_*_*_*_* --name a --ttl 30s", &script);
    process.after("ready");
    let all = helpers_and_program(&process);
    terminate_with(&mut process, &all, Some("got TERM"));
    process.end();
    lab.expect("schedules a --json", 0, "\"interrupted\"");
    assert!(process.seen.contains("KillMode=mixed"), "{}", process.seen);
}

#[test]
fn an_idle_member_reports_readiness_and_liveness_to_systemd() {
    let lab = Lab::new();
    let systemd = UnixDatagram::bind(lab.0.path().join("notify")).unwrap();
    systemd.set_read_timeout(Some(MAX_WAIT)).unwrap();
    let wrapper = r#"exec env NOTIFY_SOCKET=$PWD/notify WATCHDOG_USEC=300000 WATCHDOG_PID=$$ "$@""#;
    let _member = from_shell(&lab, wrapper, "--every @yearly --name a", "true");
    for expected in ["READY=1", "WATCHDOG=1", "WATCHDOG=1"] {
        let mut message = [0; 64];
        let size = systemd.recv(&mut message).unwrap();
        assert_eq!(&message[..size], expected.as_bytes());
    }
}

/// Like `RestrictAddressFamilies`, the filter makes `socket` fail, but not `socketpair`.
#[cfg(target_endian = "little")]
#[test]
fn a_sandbox_that_forbids_unix_sockets_is_named_in_the_error() {
    use nix::libc::{AF_UNIX, EAFNOSUPPORT, PR_SET_NO_NEW_PRIVS, PR_SET_SECCOMP, SYS_socket};

    let setup = format!(
        r#"import ctypes, struct
LOAD, SKIP_UNLESS, RETURN, ERRNO, ALLOW = 0x20, 0x15, 0x06, 0x50000, 0x7FFF0000
rules = [
    (LOAD, 0, 0, 0), (SKIP_UNLESS, 0, 3, {SYS_socket}),
    (LOAD, 0, 0, 16), (SKIP_UNLESS, 0, 1, {AF_UNIX}),
    (RETURN, 0, 0, ERRNO | {EAFNOSUPPORT}), (RETURN, 0, 0, ALLOW),
]
code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *it) for it in rules))
program = struct.pack("HP", len(rules), ctypes.addressof(code))
prctl, word = ctypes.CDLL(None).prctl, ctypes.c_ulong
assert prctl({PR_SET_NO_NEW_PRIVS}, word(1), word(0), word(0), word(0)) == 0
assert prctl({PR_SET_SECCOMP}, word(2), program) == 0"#
    );
    let Some(wrapper) = after_python(&setup) else {
        return;
    };
    let lab = Lab::new();
    fs::write(lab.0.path().join("crontab"), "# coordinator: name=job\n@yearly true").unwrap();
    for words in ["exec --lock a true", "exec --elect a true", "cron crontab"] {
        let mut command = lab.program("sh");
        command.args(["-c", &wrapper, "sh", &binary()]);
        command.args(words.split(' '));
        let mut process = Process::start(command);
        let status = process.end();
        let seen = &process.seen;
        assert_eq!(status.code(), Some(1), "{seen}");
        assert!(seen.contains("add AF_UNIX to RestrictAddress"), "{seen}");
        assert!(!seen.contains("TMPDIR"), "{seen}");
    }
}

#[test]
fn the_program_runs_in_unusual_environments() {
    let has_state = r#"test -s "$COORDINATOR_FILE""#;
    for (setup, script) in [
        ("exec <&- >&- 2>&-", "echo text"),
        ("exec 3>&1; export LISTEN_PID=$$", "echo >&3 && test $LISTEN_PID = $$"),
        ("export TMPDIR=/no/such/directory", has_state),
        ("mkdir gone; cd gone; rmdir ../gone", has_state),
        ("export COORDINATOR_URL=sqlite:a.db; unset HOME PATH", has_state),
    ] {
        let lab = Lab::new();
        let mut process = from_shell(&lab, &format!(r#"{setup}; exec "$@""#), "--lock a", script);
        assert!(process.end().success(), "{setup}: {}", process.seen);
    }
}
