//! The watchdog stands between the supervisor and the program, and a terminal's signals bypass both.
#![cfg(target_os = "linux")]

use std::fs;
use std::os::unix::process::ExitStatusExt as _;

use coordinator_servers::Tool;
use nix::sys::signal::Signal::SIGTERM;

use crate::exec::interruptions::Jobs;
use crate::exec::killed::helper;
use crate::lab::{Lab, Process, binary};

/// W12.
#[test]
fn ctrl_c_only_stops_the_calling_script_and_daemons_if_it_kills_the_program() {
    const CTRL_C: &str = "\x03";
    const CTRL_BACKSLASH: &str = "\x1c";

    let (Some(python), Some(bash)) = (Tool::Python.or_skip(), Tool::Bash.or_skip()) else {
        return;
    };
    // The terminal stays open until the script has exited, and no daemon uses it.
    let terminal = "import pty, signal, sys
for it in signal.SIGINT, signal.SIGQUIT: signal.signal(it, signal.SIG_DFL)
pty.spawn(sys.argv[1:])";
    let script = r#""$0" exec --lock a --ttl 30s --leave-daemons -- sh -c "$1"; echo "code=$?""#;
    let prelude = "(setsid ./job a < /dev/null 2>&1 &) | head -n 1; read line";
    // Like `psql`, this program clears the line and carries on.
    let handles =
        |code| format!(r#"cat hold & trap "kill $!" INT QUIT; echo ready; wait; exit {code}"#);
    // The last two columns are the code that the script sees, and whether the daemon survives.
    for (program, keys, code, survives) in [
        ("echo ready; exec cat".into(), CTRL_C, None, false),
        ("cat hold & echo ready; wait".into(), CTRL_C, None, false),
        (handles(0), CTRL_C, Some("0"), true),
        (handles(3), CTRL_C, Some("3"), true),
        (handles(3), CTRL_BACKSLASH, Some("3"), true),
        (handles(130), CTRL_C, Some("130"), false),
        ("echo ready; read b; exit 130".into(), "\n", Some("130"), false),
        // Once the program has exited, Ctrl-C goes to `exec` again, and ends its wait.
        ("sleep 1000 & exit 0".into(), CTRL_C, None, true),
    ] {
        for shell in ["sh".as_ref(), bash.as_os_str()] {
            let jobs = Jobs::new();
            let mut command = jobs.lab.program(&python);
            command.args(["-c", terminal]).arg(shell);
            command.args(["-c", script, &binary(), &format!("{prelude}; {program}")]);
            let mut process = Process::start(command);
            process.send("one\n");
            process.after(if program.contains("ready") { "ready" } else { "while waiting for" });
            process.send(keys);
            process.end();
            let seen = &process.seen;
            let reported = seen.split_once("code=").map(|(_, rest)| rest.trim());
            assert_eq!(reported, code, "{program}: {seen}");
            assert_eq!(jobs.is_running("a"), survives, "{program}: {seen}");
            jobs.lab.expect("exec --lock a --try echo free", 0, "free");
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
    let crontab =
        "WORD=distinctive\n# coordinator: name=job\n@every 1s echo $WORD distinctive; sleep 1000";
    fs::write(lab.0.path().join("crontab"), crontab).unwrap();
    let mut member = Process::start(lab.command("cron crontab --ttl 30s"));
    member.after("distinctive distinctive");
    let watchdog = helper(&member, "lease-watchdog");
    for file in ["cmdline", "environ"] {
        let text = fs::read_to_string(format!("/proc/{watchdog}/{file}")).unwrap();
        assert!(!text.contains("distinctive"), "{text}");
    }
}
