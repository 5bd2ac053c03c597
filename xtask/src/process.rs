//! Starts other programs and waits for them, with or without a time limit.

use std::env;
use std::ffi::OsStr;
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::{OnceLock, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use crate::error::Error;

/// How often to poll a program that has a timeout.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Returns the workspace root.
pub(crate) fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .parent()
        .map_or_else(|| PathBuf::from("."), Path::to_path_buf)
}

/// Returns cargo's target directory.
pub(crate) fn target_dir() -> PathBuf {
    env::var_os("CARGO_TARGET_DIR").map_or_else(|| root().join("target"), |dir| root().join(dir))
}

/// Creates a cargo command in the workspace root, using the same cargo that is running xtask.
pub(crate) fn cargo<I: IntoIterator<Item: AsRef<str>>>(arguments: I) -> Command {
    let mut command = Command::new(env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    command.current_dir(root()).stdin(Stdio::null());
    remove_package_variables(&mut command);
    for argument in arguments {
        command.arg(argument.as_ref());
    }
    command
}

/// Removes the variables set by the outer cargo. Build scripts track them, so leaving them set
/// would rebuild the TLS dependencies every time.
pub(crate) fn remove_package_variables(command: &mut Command) {
    for (name, _) in env::vars_os() {
        let text = name.to_string_lossy();
        if text.starts_with("CARGO_PKG_") || text.starts_with("CARGO_MANIFEST_") {
            command.env_remove(&name);
        }
    }
}

/// Runs a program with inherited stdout and stderr, and returns an error if it fails.
pub(crate) fn run(command: &mut Command) -> Result<(), Error> {
    run_as(&line(command), command)
}

/// Like [`run`], but prints `shown` instead of the command line.
pub(crate) fn run_as(shown: &str, command: &mut Command) -> Result<(), Error> {
    println!("$ {shown}");
    let status = command.status().map_err(Error::io(format!("start `{shown}`")))?;
    if status.success() {
        return Ok(());
    }
    let (program, code) = (shown.to_owned(), status.code());
    Err(Error::Failed { program, code })
}

/// Runs a program with inherited stderr, and returns its stdout if it succeeds.
pub(crate) fn output(command: &mut Command) -> Result<String, Error> {
    let mut text = String::new();
    let status = read_lines(command, |line| text.extend([line, "\n"]))?;
    succeeded(command, status).map(|()| text)
}

/// The simulation and model packages. They are built together to share dependencies.
pub(crate) const CHECKERS: [&str; 3] =
    ["coordinator-sim", "coordinator-clockless-sim", "coordinator-models"];

/// Builds `packages` in release mode, and runs the program `name`, which reports its own errors.
pub(crate) fn run_release(
    name: &str,
    packages: &[&str],
    arguments: &[impl AsRef<OsStr>],
) -> Result<(), Error> {
    build_release(packages)?;
    run_silently(built("release", name).args(arguments))
}

/// Builds the binaries in `packages` in release mode.
pub(crate) fn build_release(packages: &[&str]) -> Result<(), Error> {
    let mut build = cargo(["build", "--quiet", "--release", "--bins"]);
    build.args(packages.iter().map(|name| format!("--package={name}")));
    // The command is not printed, so that with `--quiet` the program's last line is the only
    // output.
    let status = build.status().map_err(Error::io("start `cargo build`"))?;
    succeeded(&build, status)
}

/// Builds the command with the `debug` or `release` profile. It is built on its own, so that it
/// doesn't get the benchmarks' features.
pub(crate) fn build_cli(profile: &str) -> Result<(), Error> {
    let mut build = cargo(["build", "--all-features", "--package=coordinator-cli"]);
    run(build.args((profile == "release").then_some("--release")))
}

/// Creates a command for an already built executable. `name` is relative to the profile directory.
pub(crate) fn built(profile: &str, name: &str) -> Command {
    let file = format!("{name}{}", env::consts::EXE_SUFFIX);
    Command::new(target_dir().join(profile).join(file))
}

/// Returns the path of this program. [`env::current_exe`] is stale once a build has replaced the file,
/// so `main` calls this first.
pub(crate) fn xtask() -> &'static Path {
    static PATH: OnceLock<PathBuf> = OnceLock::new();
    let usual = |_| built("debug", "xtask").get_program().into();
    PATH.get_or_init(|| env::current_exe().unwrap_or_else(usual))
}

/// Runs a program that reports its own errors, adding nothing to its output.
pub(crate) fn run_silently(program: &mut Command) -> Result<(), Error> {
    let status = program.status();
    let status = status.map_err(Error::io(format!("start `{}`", line(program))))?;
    match status.code() {
        Some(0) => Ok(()),
        Some(code) => Err(Error::Reported(u8::try_from(code).unwrap_or(1))),
        None => succeeded(program, status),
    }
}

/// Runs a program, passes each line of its stdout to `each`, and returns its exit status.
pub(crate) fn read_lines(
    command: &mut Command,
    mut each: impl FnMut(&str),
) -> Result<ExitStatus, Error> {
    let mut child = spawn(command.stdout(Stdio::piped()))?;
    if let Some(output) = child.stdout.take() {
        let mut output = BufReader::new(output);
        let mut bytes = Vec::new();
        while read_line(&mut output, &mut bytes, command)? {
            each(&String::from_utf8_lossy(&bytes));
        }
    }
    child.wait().map_err(Error::io(format!("wait for `{}`", line(command))))
}

fn read_line(
    output: &mut impl BufRead,
    bytes: &mut Vec<u8>,
    command: &Command,
) -> Result<bool, Error> {
    bytes.clear();
    let read = output.read_until(b'\n', bytes);
    read.map_err(Error::io(format!("read the output of `{}`", line(command))))?;
    while matches!(bytes.last(), Some(b'\n' | b'\r')) {
        bytes.pop();
        if bytes.is_empty() {
            return Ok(true); // An empty line, not EOF.
        }
    }
    Ok(!bytes.is_empty())
}

/// Runs a program with inherited stdout and stderr, and kills it if it takes longer than `limit`.
pub(crate) fn run_for(command: &mut Command, limit: Duration) -> Result<(), Error> {
    announce(command);
    let mut child = spawn(command)?;
    let started = Instant::now();
    loop {
        let status = child.try_wait();
        if let Some(status) = status.map_err(Error::io(format!("wait for `{}`", line(command))))? {
            return succeeded(command, status);
        }
        if started.elapsed() >= limit {
            end(&mut child, command)?;
            let program = line(command);
            return Err(Error::TimedOut { program, limit });
        }
        thread::sleep(POLL_INTERVAL);
    }
}

/// Runs a program until it prints a line containing `text`, then kills it.
pub(crate) fn run_until_it_prints(
    command: &mut Command,
    text: &str,
    limit: Duration,
) -> Result<(), Error> {
    run_until_one_prints(std::slice::from_mut(command), text, limit)
}

/// Runs programs until one of them prints a line containing `text`, then kills them all.
pub(crate) fn run_until_one_prints(
    commands: &mut [Command],
    text: &str,
    limit: Duration,
) -> Result<(), Error> {
    let (sender, found) = mpsc::channel();
    let mut children = Vec::new();
    let started: Result<(), Error> = commands.iter_mut().try_for_each(|command| {
        announce(command);
        let mut child = spawn(command.stdout(Stdio::piped()))?;
        if let Some(output) = child.stdout.take() {
            let mut lines = BufReader::new(output).lines().map_while(Result::ok);
            let (sender, text) = (sender.clone(), text.to_owned());
            thread::spawn(move || lines.find(|it| it.contains(&text)).map(|it| sender.send(it)));
        }
        children.push(child);
        Ok(())
    });
    drop(sender);
    let found = started.map(|()| found.recv_timeout(limit).ok());
    children.iter_mut().zip(&*commands).try_for_each(|(child, command)| end(child, command))?;
    let program = commands.first().map_or_default(line);
    let missing = || Error::Unexpected(format!("`{program}` did not print `{text}`"));
    println!("{}", found?.ok_or_else(missing)?);
    Ok(())
}

fn end(child: &mut Child, command: &Command) -> Result<(), Error> {
    let ended = child.kill().and_then(|()| child.wait());
    ended.map(drop).map_err(Error::io(format!("kill `{}`", line(command))))
}

fn spawn(command: &mut Command) -> Result<Child, Error> {
    let child = command.spawn();
    child.map_err(Error::io(format!("start `{}`", line(command))))
}

pub(crate) fn succeeded(command: &Command, status: ExitStatus) -> Result<(), Error> {
    if status.success() {
        return Ok(());
    }
    let program = line(command);
    let code = status.code();
    Err(Error::Failed { program, code })
}

/// Prints the command line to stderr because another program may be reading stdout, as with
/// `cargo xtask servers`.
pub(crate) fn announce(command: &Command) {
    eprintln!("$ {}", line(command));
}

/// Returns the program's name without its directory.
pub(crate) fn name(command: &Command) -> String {
    let program = Path::new(command.get_program());
    let name = program.file_stem().unwrap_or(program.as_os_str());
    name.to_string_lossy().into_owned()
}

/// Formats the command line for display.
pub(crate) fn line(command: &Command) -> String {
    let mut line = name(command);
    for argument in command.get_args() {
        line.push(' ');
        line.push_str(&argument.to_string_lossy());
    }
    line
}
