//! Signal and terminal handling.

use std::io::Write as _;
use std::os::unix::process::ExitStatusExt as _;

use nix::sys::signal::Signal::{SIGCONT, SIGINT, SIGKILL, SIGSTOP, SIGTERM};
use nix::sys::signal::killpg;
use nix::unistd::Pid;

use crate::lab::{Lab, Process, binary};

const STUBBORN: &str = "trap '' TERM; sleep 100 & echo ready; wait";

#[test]
fn a_second_ctrl_c_exits_immediately() {
    let lab = Lab::new();
    let mut process = lab.exec("--elect job --drain-timeout 1h", STUBBORN);
    process.after("ready");
    process.child.signal(SIGINT);
    process.after("press Ctrl-C again");
    process.child.signal(SIGINT);
    assert_eq!(process.end().signal(), Some(SIGINT as i32));
}

#[test]
fn a_program_that_does_not_finish_is_killed_and_the_lock_released() {
    let lab = Lab::new();
    let mut process = lab.exec("--lock job --drain-timeout 100ms", STUBBORN);
    process.after("ready");
    process.child.signal(SIGTERM);
    assert_eq!(process.end().code(), Some(137));
    lab.expect("exec --lock job --try echo free", 0, "free");
}

#[test]
fn child_processes_get_a_grace_period() {
    let lab = Lab::new();
    let script =
        "(trap 'sleep 0.3; echo saved; exit' TERM; echo ready; while :; do sleep 1; done); true";
    let mut process = lab.exec("--lock job --drain-timeout 1h", script);
    process.after("ready");
    process.child.signal(SIGTERM);
    process.after("saved");
    assert_eq!(process.end().signal(), Some(SIGTERM as i32));
}

#[test]
fn child_processes_get_a_grace_period_when_all_processes_are_signaled() {
    let lab = Lab::new();
    let save = "trap \"\" TERM; echo saving; sleep 1; echo saved; exit";
    let script = format!("(trap '{save}' TERM; echo group=$$; while :; do sleep 1; done); true");
    let mut process = lab.exec("--lock job --drain-timeout 1h", &script);
    let group = Pid::from_raw(process.after("group=").parse().unwrap());
    // Stop the supervisor, so that it sees its own signal and the shell's exit at the same time.
    process.child.suspend();
    process.child.signal(SIGTERM);
    killpg(group, SIGTERM).unwrap();
    process.after("saving");
    process.child.signal(SIGCONT);
    process.after("saved");
    assert_eq!(process.end().signal(), Some(SIGTERM as i32));
}

#[test]
fn the_program_of_a_stopped_supervisor_dies_and_the_lock_is_reported_lost() {
    let lab = Lab::new();
    let fifo = lab.0.path().join("fifo");
    nix::unistd::mkfifo(&fifo, nix::sys::stat::Mode::S_IRWXU).unwrap();
    let mut reader = lab.program("cat");
    reader.arg(fifo);
    let mut reader = Process::start(reader);
    let mut process = lab.exec("--lock job --ttl 3s", &format!("exec > fifo; {STUBBORN}"));
    reader.after("ready");
    process.child.signal(SIGSTOP);
    reader.end();
    process.child.signal(SIGCONT);
    assert_eq!(process.end().code(), Some(76));
}

#[test]
fn a_killed_supervisor_leaves_no_process_and_no_file() {
    let lab = Lab::new();
    let mut process = lab.exec("--lock job", STUBBORN);
    process.after("ready");
    process.child.signal(SIGKILL);
    process.end();
    lab.assert_only_the_store_remains();
}

#[cfg(target_os = "linux")]
#[test]
fn the_program_dies_with_the_watchdog_even_if_the_supervisor_dies_too() {
    let lab = Lab::new();
    // The watchdog is the program's parent. Kill the supervisor's other children too.
    let find = "supervisor=$(cut -d' ' -f4 /proc/$PPID/stat)";
    let kill_helpers = "kill -9 $(grep -sl \"^PPid:.$supervisor$\" /proc/[0-9]*/status | cut -d/ -f3 | grep -vx $PPID)";
    for job in ["--lock a", "--every *_*_*_*_*_* --name a"] {
        let mut process = lab.exec(job, &format!("{find}; {kill_helpers} $PPID; {STUBBORN}"));
        process.after("its watchdog died");
        assert_eq!(process.end().code(), Some(1));
    }
    let script = format!(
        "{find}; kill -STOP $supervisor; {kill_helpers}; echo parent=$PPID; exec sleep 100"
    );
    let mut process = lab.exec("--lock b --ttl 30s", &script);
    let watchdog = Pid::from_raw(process.after("parent=").parse().unwrap());
    nix::sys::signal::kill(watchdog, SIGKILL).unwrap();
    process.child.signal(SIGKILL);
    assert_eq!(process.end().signal(), Some(9));
}

#[test]
fn the_program_reads_the_terminal_and_then_the_caller_does() {
    let Some(python) = coordinator_servers::Tool::Python.or_skip() else {
        return;
    };
    let lab = Lab::new();
    let mut command = lab.program(&python);
    let script = r#"trap '' TTIN; "$0" exec --lock job -- sh -c 'read a; echo inner=$a'; read b; echo outer=$b"#;
    command.args(["-c", "import pty, sys; pty.spawn(sys.argv[1:])", "sh", "-c", script, &binary()]);
    let mut process = Process::start(command);
    process.send("one\ntwo\n");
    assert_eq!(process.after("inner="), "one");
    assert_eq!(process.after("outer="), "two");
}

#[test]
fn a_full_stderr_pipe_does_not_block_the_supervisor() {
    let lab = Lab::new();
    let (_unread, mut full) = std::io::pipe().unwrap();
    let set = |pipe: &std::io::PipeWriter, flags| {
        nix::fcntl::fcntl(pipe, nix::fcntl::F_SETFL(flags)).unwrap()
    };
    set(&full, nix::fcntl::OFlag::O_NONBLOCK);
    while full.write(b"x").is_ok() {}
    set(&full, nix::fcntl::OFlag::empty());
    let mut command = lab.command("exec --elect job echo ran");
    command.stderr(full).stdout(std::process::Stdio::piped());
    let mut process = crate::lab::Running(command.spawn().unwrap());
    let lines = crate::lab::lines_of(process.0.stdout.take().unwrap());
    assert_eq!(lines.recv_timeout(crate::lab::MAX_WAIT).unwrap(), "ran");
}

#[test]
fn a_drained_member_exits_successfully() {
    let lab = Lab::new();
    let mut process = lab.exec("--elect job --member a", "echo ready; exec sleep 100");
    process.after("ready");
    lab.expect("drain a", 0, "");
    assert_eq!(process.end().code(), Some(0));
}

#[cfg(target_os = "linux")]
#[test]
fn the_code_of_a_real_time_signal_passes_through() {
    assert_eq!(Lab::new().exec("--lock job", "kill -35 $$").end().code(), Some(128 + 35));
}

#[test]
fn the_code_of_a_signal_that_was_not_sent_passes_through() {
    let lab = Lab::new();
    let mut process = lab.exec("--dense job --on-change hup", "exit 129");
    assert_eq!(process.end().code(), Some(129));
}
