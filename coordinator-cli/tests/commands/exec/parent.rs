//! The watchdog stands between the supervisor and the program, and a terminal's signals bypass both.
#![cfg(target_os = "linux")]

use std::fs;
use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};

use coordinator_servers::Tool;
use nix::sys::signal::Signal::{SIGKILL, SIGTERM};

use crate::exec::killed::helper;
use crate::lab::{Lab, Process, binary};

#[test]
fn ctrl_c_stops_the_calling_script_after_the_program_has_read_the_terminal() {
    let (Some(python), Some(bash)) = (Tool::Python.or_skip(), Tool::Bash.or_skip()) else {
        return;
    };
    let terminal = "import pty, signal, sys
signal.signal(signal.SIGINT, signal.SIG_DFL); pty.spawn(sys.argv[1:])";
    let script = r#""$0" exec --lock a --ttl 30s -- sh -c "$1"; echo next step"#;
    for (program, keys, continues) in [
        ("echo ready; exec cat", "\x03", false),
        (
            "trap 'exit 1' INT; sleep 1000 & echo ready; wait",
            "\x03",
            false,
        ),
        (
            "trap 'exit 0' INT; sleep 1000 & echo ready; wait",
            "\x03",
            true,
        ),
        ("echo ready; read b; exit 130", "\n", true),
        ("echo ready; read b; kill -INT $$", "\n", true),
    ] {
        for shell in ["sh".as_ref(), bash.as_os_str()] {
            let lab = Lab::new();
            let mut command = lab.program(&python);
            command.args(["-c", terminal]).arg(shell);
            command.args(["-c", script, &binary(), &format!("read a; {program}")]);
            let mut process = Process::start(command);
            process.send("one\n");
            process.after("ready");
            process.send(keys);
            process.end();
            let seen = &process.seen;
            assert_eq!(seen.contains("next step"), continues, "{program}: {seen}");
            lab.expect("exec --lock a --try echo free", 0, "free");
        }
    }
}

#[test]
fn a_signal_to_the_programs_parent_reaches_the_supervisor() {
    for script in [
        "kill $PPID; exec cat",
        // The subprocess may be stopped first, so the program must not exit when it does.
        r#"setsid sh -c "kill $PPID; exec cat"; exec cat"#,
    ] {
        let lab = Lab::new();
        let mut process = lab.exec("--elect a --drain-timeout 1h", script);
        assert_eq!(process.end().signal(), Some(SIGTERM as i32));
    }
}

#[test]
fn the_watchdog_has_neither_the_command_nor_the_variables_of_a_job() {
    let lab = Lab::new();
    let crontab = "WORD=distinctive\n@every 1s echo $WORD distinctive; sleep 1000";
    fs::write(lab.0.path().join("crontab"), crontab).unwrap();
    let mut member = Process::start(lab.command("cron crontab --ttl 30s"));
    member.after("distinctive distinctive");
    let watchdog = helper(&member, "lease-watchdog");
    for file in ["cmdline", "environ"] {
        let text = fs::read_to_string(format!("/proc/{watchdog}/{file}")).unwrap();
        assert!(!text.contains("distinctive"), "{text}");
    }
}

#[test]
fn the_watchdog_still_serves_a_supervisor_that_starts_the_program_itself() {
    let lab = Lab::new();
    let mut program = lab.program("cat");
    program.process_group(0);
    let mut program = Process::start(program);
    let mut watchdog = lab.program(binary());
    watchdog.arg0("lease-watchdog");
    watchdog.args([&program.child.0.id().to_string(), "folder"]);
    assert!(Process::start(watchdog).end().success());
    assert_eq!(program.end().signal(), Some(SIGKILL as i32));
}
