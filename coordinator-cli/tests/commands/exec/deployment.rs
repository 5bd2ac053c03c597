//! Runs the commands in `examples/deploy` the way systemd and a container runtime would.
#![cfg(target_os = "linux")]

use std::fs;
use std::os::unix::fs::symlink;
use std::os::unix::process::ExitStatusExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus};
use std::time::Instant;

use coordinator_servers::Tool;
use jiff::SignedDuration;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::lab::{Lab, MAX_WAIT, Process, binary};

const UNIT: &str = "coordinator-cron.service";
/// The variable from which the service and its `--check` take their flags.
const FLAGS: &str = "CRON_FLAGS";
/// A job that runs until the test creates the file `finish`.
const LONG_JOB: &str = "\
# coordinator: name=long
@every 1s echo job-started; until [ -e finish ]; do sleep 0.05; done; echo job-finished
";

#[test]
fn systemd_accepts_the_unit_without_warnings() {
    let Some(analyze) = Tool::Systemd.or_skip() else {
        return;
    };
    let host = Host::new();
    // Use a private search path, so that the machine's own units can't affect the result.
    host.write("sysinit.target", "[Unit]\nDescription=Stub\n");
    let verify = |unit: &str| {
        host.write(UNIT, unit);
        let mut command = host.lab.program(&analyze);
        command.env("SYSTEMD_UNIT_PATH", host.lab.0.path());
        command.arg("verify").arg(host.path(UNIT));
        run(command)
    };
    // An invalid setting only produces a warning, which names the unit.
    let (succeeded, output) = verify(&host.sample(UNIT));
    assert!(succeeded && !output.contains(UNIT), "{output}");
    let (_, output) = verify(&host.sample(UNIT).replace("KillMode", "KillMood"));
    assert!(output.contains(UNIT), "{output}");
}

#[test]
fn the_unit_reloads_only_valid_files_and_lets_a_job_finish_when_stopped() {
    let host = Host::new();
    let unit = host.sample(UNIT);
    // The last crontab below is only valid if `--check` sees this flag too.
    let flags = format!("{} --on-failure true", unit_flags(&unit));
    let with_flags = |line| {
        let mut command = host.shell(line);
        command.env(FLAGS, &flags);
        command
    };
    let mut service = Process::start(with_flags(value(&unit, "ExecStart=")));
    host.run_backup(&mut service);
    let pid = service.child.0.id();
    let reload = || {
        values(&unit, "ExecReload=").try_for_each(|line| {
            let mut command = with_flags(line);
            command.env("MAINPID", pid.to_string());
            let (succeeded, output) = run(command);
            succeeded.then_some(()).ok_or(output)
        })
    };

    host.write("crontab", "61 * * * * true\n");
    let error = reload().unwrap_err();
    assert!(error.contains("crontab:1"), "{error}");
    host.write("crontab", &format!("MAILTO=ops\n{LONG_JOB}"));
    reload().unwrap();

    // In this mode, systemd sends SIGTERM only to the main process.
    assert_eq!(value(&unit, "KillMode="), "mixed");
    let status = host.stop_during_long_job(&mut service, Pid::from_raw(pid.cast_signed()));
    // systemd treats this as a clean exit, unlike the exit code 143.
    assert_eq!(status.signal(), Some(Signal::SIGTERM as i32), "{status}");
}

#[test]
fn the_entrypoint_reloads_and_lets_a_job_finish_as_pid_1() {
    let Some(unshare) = Tool::PidNamespace.or_skip() else {
        return;
    };
    let host = Host::new();
    let dockerfile = host.sample("Dockerfile");
    let mut command = host.command(&unshare);
    command.args(["-rp", "--kill-child", "--mount-proc"]);
    command.args(container_command(&dockerfile)).env(FLAGS, image_flags(&dockerfile));
    let mut container = Process::start(command);
    host.run_backup(&mut container);

    let init = only_child(container.child.0.id());
    host.write("crontab", LONG_JOB);
    kill(init, Signal::SIGHUP).unwrap();
    let status = host.stop_during_long_job(&mut container, init);
    assert_eq!(status.code(), Some(143), "{status}");
}

#[test]
fn the_dockerfile_builds_this_package_and_validates_the_crontab() {
    let host = Host::new();
    let dockerfile = host.sample("Dockerfile");
    let minor =
        |version: &str| -> u32 { version.split(['.', '-']).nth(1).unwrap().parse().unwrap() };
    assert!(minor(value(&dockerfile, "FROM rust:")) >= minor(env!("CARGO_PKG_RUST_VERSION")));
    assert!(value(&dockerfile, "RUN cargo build ").ends_with(env!("CARGO_PKG_NAME")));
    let check = format!("coordinator {}", value(&dockerfile, "RUN coordinator "));
    let build = |more_flags| {
        let mut command = host.shell(&check);
        command.env(FLAGS, format!("{} {more_flags}", image_flags(&dockerfile)));
        run(command)
    };
    let (succeeded, output) = build("");
    assert!(succeeded && output.contains("backup"), "{output}");
    host.write("crontab", &format!("MAILTO=ops\n{LONG_JOB}"));
    assert!(!build("").0 && build("--on-failure true").0);
}

#[test]
fn every_stop_timeout_outlasts_a_shutdown() {
    let unit = read(&format!("examples/deploy/{UNIT}"));
    assert_eq!(image_flags(&read("examples/deploy/Dockerfile")), unit_flags(&unit));
    let words: Vec<_> = unit_flags(&unit).split(' ').collect();
    let seconds = |flag| {
        let pair = words.windows(2).find(|pair| pair[0] == flag).unwrap();
        pair[1].parse::<SignedDuration>().unwrap().as_secs()
    };
    let timeout: i64 = value(&unit, "TimeoutStopSec=").parse().unwrap();
    assert!(timeout > seconds("--drain-timeout") + seconds("--kill-after"));
    for (file, setting) in [
        ("docs/cli.md", "--stop-timeout"),
        ("examples/deploy/cron.yaml", "terminationGracePeriodSeconds:"),
    ] {
        assert!(read(file).contains(&format!("{setting} {timeout}")), "{file}");
    }
}

/// A temporary directory that stands in for `/usr/local/bin` and `/etc/coordinator`.
struct Host {
    lab: Lab,
}

impl Host {
    fn new() -> Self {
        let host = Self { lab: Lab::new() };
        symlink(binary(), host.path("coordinator")).unwrap();
        host.write("crontab", &host.sample("crontab"));
        host
    }

    fn path(&self, name: &str) -> PathBuf {
        self.lab.0.path().join(name)
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.path(name), text).unwrap();
    }

    /// Reads a sample file, and points its paths at this directory.
    fn sample(&self, name: &str) -> String {
        let directory = self.lab.0.path().to_str().unwrap();
        read(&format!("examples/deploy/{name}"))
            .replace("/usr/local/bin", directory)
            .replace("/etc/coordinator", directory)
    }

    fn command(&self, program: &Path) -> Command {
        let mut command = self.lab.program(program);
        let (directory, path) = (self.lab.0.path().display(), std::env::var("PATH").unwrap());
        command.env("PATH", format!("{directory}:{path}"));
        command.env("COORDINATOR_LOG", "info");
        command.env("COORDINATOR_URL", format!("sqlite://{directory}/store.db"));
        command
    }

    fn shell(&self, line: &str) -> Command {
        let mut command = self.command(Path::new("sh"));
        command.arg("-c").arg(format!("exec {line}"));
        command
    }

    /// Triggers a job from the sample crontab, and waits for its output.
    fn run_backup(&self, cron: &mut Process) {
        cron.after("loaded 2 jobs");
        // The request is rejected until the member has stored the schedule.
        let deadline = Instant::now() + MAX_WAIT;
        while let (false, output) = run(self.shell("coordinator schedule run backup")) {
            assert!(Instant::now() < deadline, "{output}");
        }
        cron.after("backing up for 2");
    }

    fn stop_during_long_job(&self, cron: &mut Process, pid: Pid) -> ExitStatus {
        cron.after("job-started");
        kill(pid, Signal::SIGTERM).unwrap();
        cron.after("shutting down");
        self.write("finish", "");
        cron.after("job-finished");
        let status = cron.end();
        let (_, history) = run(self.shell("coordinator schedule history long"));
        assert!(history.contains("succeeded") && !history.contains("interrupted"), "{history}");
        status
    }
}

fn read(path: &str) -> String {
    fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(path)).unwrap()
}

/// Returns whether the command succeeded, and its output.
fn run(command: Command) -> (bool, String) {
    let mut process = Process::start(command);
    (process.end().success(), process.seen.clone())
}

/// Returns the remainder of each line that starts with `prefix`.
fn values<'a>(file: &'a str, prefix: &'a str) -> impl Iterator<Item = &'a str> {
    file.lines().filter_map(move |line| line.strip_prefix(prefix))
}

fn value<'a>(file: &'a str, prefix: &'a str) -> &'a str {
    values(file, prefix).next().unwrap_or_else(|| panic!("no line starts with `{prefix}`"))
}

fn unit_flags(unit: &str) -> &str {
    value(unit, "Environment=\"CRON_FLAGS=").trim_end_matches('"')
}

fn image_flags(dockerfile: &str) -> &str {
    value(dockerfile, "ENV CRON_FLAGS=").trim_matches('"')
}

fn container_command(dockerfile: &str) -> Vec<String> {
    let words = |prefix| serde_json::from_str::<Vec<String>>(value(dockerfile, prefix)).unwrap();
    ["ENTRYPOINT ", "CMD "].map(words).concat()
}

fn only_child(parent: u32) -> Pid {
    let child = fs::read_dir("/proc").unwrap().flatten().find_map(|entry| {
        let pid = entry.file_name().to_str()?.parse().ok()?;
        let status = fs::read_to_string(entry.path().join("status")).ok()?;
        status.contains(&format!("\nPPid:\t{parent}\n")).then_some(pid)
    });
    Pid::from_raw(child.expect("the process has a child"))
}
