//! Starts other programs and waits for them, with or without a time limit.

use std::env;
use std::ffi::OsStr;
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use crate::error::Error;

/// The interval between checks of a program with a time limit.
const LOOK: Duration = Duration::from_millis(20);

/// The directory of the workspace.
pub(crate) fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .parent()
        .map_or_else(|| PathBuf::from("."), Path::to_path_buf)
}

/// Where cargo builds.
pub(crate) fn target_dir() -> PathBuf {
    env::var_os("CARGO_TARGET_DIR").map_or_else(|| root().join("target"), |dir| root().join(dir))
}

/// A command for the cargo that runs xtask, in the workspace directory.
pub(crate) fn cargo<I: IntoIterator<Item: AsRef<str>>>(arguments: I) -> Command {
    let mut command = Command::new(env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    command.current_dir(root()).stdin(Stdio::null());
    // Remove the variables that the outer cargo set for this package. Build scripts watch them, and
    // would rerun each time, rebuilding everything that needs TLS.
    for (name, _) in env::vars_os() {
        let text = name.to_string_lossy();
        if text.starts_with("CARGO_PKG_") || text.starts_with("CARGO_MANIFEST_") {
            command.env_remove(&name);
        }
    }
    for argument in arguments {
        command.arg(argument.as_ref());
    }
    command
}

/// Runs a program with inherited output, and fails unless it succeeds.
pub(crate) fn run(command: &mut Command) -> Result<(), Error> {
    run_as(&line(command), command)
}

/// Like [`run`], but prints `shown` instead of the command line.
pub(crate) fn run_as(shown: &str, command: &mut Command) -> Result<(), Error> {
    println!("$ {shown}");
    let status = command
        .status()
        .map_err(Error::io(format!("start `{shown}`")))?;
    if status.success() {
        return Ok(());
    }
    let (program, code) = (shown.to_owned(), status.code());
    Err(Error::Failed { program, code })
}

/// The packages of the simulation and the models. They are built together, so that they share dependencies.
pub(crate) const CHECKERS: [&str; 2] = ["coordinator-sim", "coordinator-models"];

/// Builds `packages` in release mode, and runs the program `name`, which reports its own errors.
pub(crate) fn run_optimised(
    name: &str,
    packages: &[&str],
    arguments: &[impl AsRef<OsStr>],
) -> Result<(), Error> {
    build_optimised(packages)?;
    run_told(built("release", name).args(arguments))
}

/// Builds the programs of `packages` in release mode.
pub(crate) fn build_optimised(packages: &[&str]) -> Result<(), Error> {
    let mut build = cargo(["build", "--quiet", "--release", "--bins"]);
    build.args(packages.iter().map(|name| format!("--package={name}")));
    // The command is not printed, so that with `--quiet` the program's last line is the only
    // output.
    let status = build.status().map_err(Error::io("start `cargo build`"))?;
    succeeded(&build, status)
}

/// A command for a workspace program, given its path in a profile's directory.
pub(crate) fn built(profile: &str, name: &str) -> Command {
    let file = format!("{name}{}", env::consts::EXE_SUFFIX);
    Command::new(target_dir().join(profile).join(file))
}

/// Runs a program that reports its own errors, and prints nothing after its last line.
pub(crate) fn run_told(program: &mut Command) -> Result<(), Error> {
    let status = program.status();
    let status = status.map_err(Error::io(format!("start `{}`", line(program))))?;
    match status.code() {
        Some(0) => Ok(()),
        Some(code) => Err(Error::Told(u8::try_from(code).unwrap_or(1))),
        None => succeeded(program, status),
    }
}

/// Runs a program, gives each line of its standard output to `each`, and returns how it ended.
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
    child
        .wait()
        .map_err(Error::io(format!("wait for `{}`", line(command))))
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
            return Ok(true); // an empty line is a line
        }
    }
    Ok(!bytes.is_empty())
}

/// Runs a program with inherited output, for at most `limit`.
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
        thread::sleep(LOOK);
    }
}

/// Runs a program that does not end by itself, until it prints a line with this text.
pub(crate) fn run_until_it_prints(
    command: &mut Command,
    text: &'static str,
    limit: Duration,
) -> Result<(), Error> {
    announce(command);
    let mut child = spawn(command.stdout(Stdio::piped()))?;
    let (sender, found) = mpsc::channel();
    if let Some(output) = child.stdout.take() {
        let mut lines = BufReader::new(output).lines().map_while(Result::ok);
        thread::spawn(move || sender.send(lines.find(|line| line.contains(text))));
    }
    let found = found.recv_timeout(limit).ok().flatten();
    end(&mut child, command)?;
    let missing = || Error::Unexpected(format!("`{}` did not print `{text}`", line(command)));
    println!("{}", found.ok_or_else(missing)?);
    Ok(())
}

fn end(child: &mut Child, command: &Command) -> Result<(), Error> {
    let ended = child.kill().and_then(|()| child.wait());
    ended
        .map(drop)
        .map_err(Error::io(format!("end `{}`", line(command))))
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

/// Prints the command line to the standard error, because another program may read the standard
/// output, as with `cargo xtask servers`.
pub(crate) fn announce(command: &Command) {
    eprintln!("$ {}", line(command));
}

/// The name of the program, without its directory.
pub(crate) fn name(command: &Command) -> String {
    let program = Path::new(command.get_program());
    let name = program.file_stem().unwrap_or(program.as_os_str());
    name.to_string_lossy().into_owned()
}

/// The command line, as one would type it.
pub(crate) fn line(command: &Command) -> String {
    let mut line = name(command);
    for argument in command.get_args() {
        line.push(' ');
        line.push_str(&argument.to_string_lossy());
    }
    line
}
