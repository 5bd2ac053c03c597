//! Crosses ways to start work with ways to interrupt it. Each job ignores signals and holds a file
//! lock, and the next holder of the lease checks that all of those locks are free.
#![cfg(target_os = "linux")]

use std::fmt::Write as _;
use std::fs::{self, File, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;

use nix::sys::signal::Signal::{self, SIGHUP, SIGINT, SIGKILL, SIGQUIT, SIGTERM, SIGUSR1, SIGUSR2};
use nix::sys::signal::kill;
use nix::unistd::Pid;

use crate::exec::cron::fixture::wait_for;
use crate::exec::killed::{helper, suspend_between_transactions};
use crate::exec::services::after_python;
use crate::lab::{Lab, Process, binary};

/// A job's name, and a command that starts it.
type Start = (&'static str, &'static str);

const STARTS: [Start; 10] = [
    ("plain", "JOB"),
    ("background", "(JOB &)"),
    ("timeout", "timeout 1h JOB"),
    ("setsid", "setsid JOB"),
    ("daemon", "(env -i $(command -v setsid) JOB &)"),
    // This has the same effects as `su`, but doesn't require root.
    ("limits", "(prlimit --locks=unlimited setsid JOB &)"),
    ("su", "su nobody -s /bin/sh -c 'JOB'"),
    ("su-daemon", "su nobody -s /bin/sh -c 'JOB &'"),
    ("nested", "./exec a JOB"),
    ("nested-twice", "./exec b ./exec c sh -c 'setsid JOB; :'"),
];

const LOCK: &str = "exec --lock a ./program";
const CRON: &str = "cron crontab";
const OTHER_MODES: [&str; 5] = [
    "exec --elect a ./program",
    "exec --shards a --count 1 ./program",
    "exec --items a --items-command echo_x ./program",
    "exec --every 1s --name a ./program",
    CRON,
];

#[derive(Clone, Copy, Debug)]
enum Interruption {
    ToSupervisor(Signal),
    ToProgram(Signal),
    /// The program is a shell that exits with 128+n, because its command was killed.
    ToCommand(Signal),
    /// The program handles a forwarded signal by exiting with 0.
    Trapped(Signal),
    WatchdogKilled,
    Suspension,
    LostStore,
}

use Interruption::{
    LostStore, Suspension, ToCommand, ToProgram, ToSupervisor, Trapped, WatchdogKilled,
};

impl Interruption {
    fn all() -> impl Iterator<Item = Self> {
        let signals = [SIGHUP, SIGINT, SIGQUIT, SIGKILL, SIGUSR1, SIGUSR2, SIGTERM];
        let others = [
            ToCommand(SIGKILL),
            ToCommand(SIGTERM),
            Trapped(SIGHUP),
            Trapped(SIGQUIT),
            WatchdogKilled,
            Suspension,
            LostStore,
        ];
        let sent = signals.into_iter().flat_map(|it| [ToSupervisor(it), ToProgram(it)]);
        sent.chain(others)
    }

    /// Returns the end of the program, which prints the ID of the process to signal.
    fn script(self) -> String {
        let idle = "echo target=$$; exec cat <&8";
        match self {
            ToCommand(_) => format!("sh -c '{idle}'; exit $?"),
            Trapped(signal) => {
                format!("trap 'exit 0' {}; cat <&8 & echo target=$$; wait", signal as i32)
            }
            _ => idle.into(),
        }
    }
}

/// A directory with the script `./job NAME`. Dropping it ends the jobs.
pub(super) struct Jobs {
    pub(super) lab: Lab,
    /// The write end of a FIFO that the jobs read from.
    hold: Option<File>,
}

impl Jobs {
    pub(super) fn new() -> Self {
        let lab = Lab::new();
        let fifo = lab.0.path().join("hold");
        nix::unistd::mkfifo(&fifo, nix::sys::stat::Mode::S_IRWXU).unwrap();
        lab.script(
            "job",
            "#!/bin/sh\ntrap '' HUP INT QUIT USR1 USR2 TERM; exec < hold 9> $1.guard\n\
             flock -n 9 || exit; echo \"<$1> began\"; exec cat",
        );
        // Some jobs run as another user.
        for (name, mode) in [(".", 0o1777), ("hold", 0o644), ("job", 0o755)] {
            fs::set_permissions(lab.0.path().join(name), Permissions::from_mode(mode)).unwrap();
        }
        let hold = Some(File::options().read(true).write(true).open(fifo).unwrap());
        Self { lab, hold }
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.lab.0.path().join(name)
    }

    pub(super) fn is_running(&self, job: &str) -> bool {
        let guard = File::open(self.path(&format!("{job}.guard")));
        guard.unwrap().try_lock().is_err()
    }

    pub(super) fn end(&mut self) {
        self.hold = None;
    }
}

/// Writes a program that starts the jobs on its first run, and lists the survivors on its second.
fn write_program(lab: &Lab, starts: &[Start], interruption: Interruption) {
    let mut program = String::from(
        "#!/bin/sh\nulimit -c 0; exec 8< hold
        if ! mkdir first 2> /dev/null; then
            for guard in *.guard; do flock -n 0 < $guard || echo ${guard%.*}; done > $$.list
            ln $$.list survivors; exec cat <&8
        fi\n",
    );
    for (name, command) in starts {
        let command = command.replace("JOB", &format!("./job {name}"));
        writeln!(program, "{{ {command}; echo '<{name}> detached'; }} &").unwrap();
    }
    lab.script("program", &(program + &interruption.script()));
    let nested = "exec --backend sqlite:$1.db --ttl 30s --lock \"$@\"";
    lab.script("exec", &format!("#!/bin/sh\nexec '{}' {nested}", binary()));
    fs::write(lab.0.path().join("crontab"), "# coordinator: name=job\n@every 1s exec ./program")
        .unwrap();
}

fn start_member(lab: &Lab, wrapper: &str, mode: &str, ttl: &str) -> Process {
    let flags = format!(" --ttl {ttl} --drain-timeout 100ms ");
    let mut shell = lab.program("sh");
    shell.args(["-c", wrapper, "sh", &binary()]);
    shell.args(lab.command(&mode.replacen(' ', &flags, 1)).get_args());
    shell.env("COORDINATOR_URL", "sqlite:fleet.db?max_ttl_seconds=600");
    Process::start(shell)
}

/// Returns the jobs that were running when the program started again.
fn survivors(wrapper: &str, mode: &str, starts: &[Start], interruption: Interruption) -> String {
    let mut jobs = Jobs::new();
    let lab = &jobs.lab;
    write_program(lab, starts, interruption);
    // With the long TTL, a takeover proves that the lease was released.
    let expires = matches!(interruption, Suspension | LostStore);
    let mut holder = start_member(lab, wrapper, mode, if expires { "5s" } else { "600s" });
    let target = Pid::from_raw(holder.after("target=").parse().unwrap());
    for (name, command) in starts {
        holder.until_printed(&format!("<{name}> began"));
        if command.contains('&') {
            holder.until_printed(&format!("<{name}> detached"));
        }
    }
    let mut standby = start_member(lab, r#"exec "$@""#, mode, "600s");
    standby.after("coordinator");
    match interruption {
        ToSupervisor(signal) | Trapped(signal) => holder.child.signal(signal),
        ToProgram(signal) | ToCommand(signal) => kill(target, signal).unwrap(),
        WatchdogKilled => kill(helper(&holder, "lease-watchdog"), SIGKILL).unwrap(),
        Suspension => suspend_between_transactions(lab, &holder),
        LostStore => {
            let transactions = File::open(jobs.path("fleet.db-run/lock")).unwrap();
            transactions.lock().unwrap();
            wait_for("the program to stop", || kill(target, None).err());
            transactions.unlock().unwrap();
        }
    }
    let what = format!("a second run of `{mode}` after {interruption:?}");
    let found = wait_for(&what, || fs::read_to_string(jobs.path("survivors")).ok());
    jobs.end();
    for member in [&mut standby, &mut holder] {
        member.child.signal(SIGKILL);
        member.end();
    }
    found
}

/// Runs each case with all of `starts` side by side, and reports every wrong cell.
fn check(starts: &[Start], cases: impl IntoIterator<Item = (&'static str, Interruption)>) {
    // The test itself may be running under `nohup` or in the background.
    let Some(wrapper) = after_python("signal(SIGHUP, SIG_DFL); signal(SIGQUIT, SIG_DFL)") else {
        return;
    };
    let mut starts = starts.to_vec();
    starts.retain(|(name, _)| !name.starts_with("su") || rustix::process::geteuid().is_root());
    let mut wrong = String::new();
    for (mode, interruption) in cases {
        let found = survivors(&wrapper, mode, &starts, interruption);
        for job in found.lines() {
            writeln!(wrong, "{mode}, {interruption:?}: {job} survived").unwrap();
        }
    }
    assert!(wrong.is_empty(), "\n{wrong}");
}

/// W9, W12.
#[test]
fn no_work_outlives_an_interrupted_program() {
    check(&STARTS, Interruption::all().map(|it| (LOCK, it)));
}

/// W9, W12.
#[test]
fn no_work_outlives_sigkill_in_any_mode() {
    let cases = OTHER_MODES.map(|it| [(it, ToSupervisor(SIGKILL)), (it, ToProgram(SIGKILL))]);
    check(&STARTS, cases.concat());
}

mod extended {
    use super::*;

    /// Side by side, the wait for one job could hide that another isn't waited for.
    #[test]
    fn each_way_to_start_work_is_safe_on_its_own() {
        for start in STARTS {
            check(&[start], Interruption::all().map(|it| (LOCK, it)));
        }
    }

    #[test]
    fn every_interruption_is_safe_in_every_mode() {
        let has_second_run = |&(mode, interruption): &(&str, _)| match interruption {
            // A finished item doesn't run again.
            Trapped(_) if mode.contains("--items") => false,
            // `cron` forwards no signals.
            ToSupervisor(SIGHUP | SIGUSR1 | SIGUSR2) | Trapped(_) => mode != CRON,
            _ => true,
        };
        let cases = Interruption::all().flat_map(|it| OTHER_MODES.map(|mode| (mode, it)));
        check(&STARTS, cases.filter(has_second_run));
    }
}
