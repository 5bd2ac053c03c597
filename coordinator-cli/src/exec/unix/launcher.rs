//! Launches the program. Its process starts as a copy of this executable.

use std::convert::Infallible;
use std::env::{self, ArgsOs};
use std::ffi::{OsStr, OsString};
use std::fs::{self, File};
use std::io::{self, BufRead as _, BufReader, Read as _};
use std::os::unix::process::{CommandExt as _, parent_id};
use std::path::{Path, PathBuf};
use std::process::{self, Command, ExitCode};
use std::sync::OnceLock;

use anyhow::{Context as _, anyhow, ensure};
use coordinator_core::without_passwords;
use nix::sys::signal::{Signal, raise};
use nix::unistd::{AccessFlags, Pid, access};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use super::mark::{MARK_VARIABLE, Mark};
use crate::failure::Failure;

pub(super) const NAME: &str = "lease-launcher";

// These settings are passed in the environment because the arguments can't change. Outside Linux,
// an upgrade can pair a running supervisor with a newer launcher.
const FAILURE_FILE_VARIABLE: &str = "LEASE_LAUNCHER_FAILURE_FILE";
const FILE_LIMIT_VARIABLE: &str = "LEASE_LAUNCHER_FILE_LIMIT";
/// Explains why the program couldn't be executed. An exit code wouldn't prove that it never ran.
const FAILURE_FILE: &str = "launch-failure";

/// The open file limit from before [`raise_file_limit`].
static INHERITED_FILE_LIMIT: OnceLock<u64> = OnceLock::new();

/// Signals that may be inherited as ignored, for example from `nohup` or `$(…)`. Leaving them
/// ignored would stop a shell from trapping `--on-change` signals, and hide terminal access from
/// the supervisor.
const NEVER_IGNORED: [Signal; 5] = [
    Signal::SIGHUP,
    Signal::SIGUSR1,
    Signal::SIGUSR2,
    Signal::SIGTTIN,
    Signal::SIGTTOU,
];

/// Raises the open file limit, since each running program costs the supervisor a few descriptors.
/// Programs still get the original limit, because `select` fails with a higher one.
pub(super) fn raise_file_limit() {
    /// The highest limit that every version of macOS accepts.
    const WANTED: u64 = 10_240;

    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    if let Some(current @ ..WANTED) = current {
        INHERITED_FILE_LIMIT.get_or_init(|| current);
        set_file_limit(maximum.unwrap_or(WANTED).min(WANTED));
    }
}

fn set_file_limit(limit: u64) {
    let mut limits = getrlimit(Resource::Nofile);
    limits.current = Some(limit);
    setrlimit(Resource::Nofile, limits).ok();
}

/// Builds a command that runs this executable under another name.
pub(super) fn helper(name: &str) -> Command {
    // This path still works after an upgrade has replaced the file.
    let mut path = PathBuf::from("/proc/self/exe");
    if !path.exists() {
        path = env::current_exe().unwrap_or_else(|_| env::args_os().take(1).collect());
    }
    let mut command = Command::new(path);
    command.arg0(name);
    command
}

/// Builds a command that suspends itself, then executes the program on SIGCONT. A failure to
/// execute it is recorded in `folder`, or printed if that is `None`.
pub(super) fn command(argv: &[OsString], folder: Option<&Path>) -> Command {
    let mut command = helper(NAME);
    command.arg(process::id().to_string()).args(argv);
    if let Some(folder) = folder {
        command.env(FAILURE_FILE_VARIABLE, folder.join(FAILURE_FILE));
    }
    if let Some(limit) = INHERITED_FILE_LIMIT.get() {
        command.env(FILE_LIMIT_VARIABLE, limit.to_string());
    }
    command
}

/// Returns the variables that a watchdog must add to [`command`] to start a program on our behalf.
pub(super) fn settings_for(watchdog: Pid) -> Vec<(OsString, OsString)> {
    let mut settings = Vec::new();
    if let Some(limit) = INHERITED_FILE_LIMIT.get() {
        settings.push((FILE_LIMIT_VARIABLE.into(), limit.to_string().into()));
    }
    if env::var("LISTEN_PID") == Ok(process::id().to_string()) {
        settings.push(("LISTEN_PID".into(), watchdog.to_string().into()));
    }
    settings
}

/// Returns the reason why a launcher that has exited couldn't execute its program, if any.
pub(super) fn failure(folder: &Path) -> Option<String> {
    fs::read_to_string(folder.join(FAILURE_FILE)).ok()
}

pub(super) fn main(arguments: ArgsOs) -> anyhow::Result<ExitCode> {
    let Err(error) = launch(arguments);
    let file = env::var_os(FAILURE_FILE_VARIABLE);
    if file.is_some_and(|file| fs::write(file, format!("{error:#}")).is_ok()) {
        return Ok((Failure::NotExecutable as u8).into());
    }
    Err(error.context(Failure::NotExecutable))
}

fn launch(mut arguments: ArgsOs) -> anyhow::Result<Infallible> {
    let (parent, program) = arguments
        .next()
        .zip(arguments.next())
        .context("missing program argument")?;
    let has_parent = || parent == *parent_id().to_string();
    // Have the kernel kill the program when its parent dies, in case nothing else is left to.
    #[cfg(target_os = "linux")]
    nix::sys::prctl::set_pdeathsig(Signal::SIGKILL)?;
    if has_parent() {
        // Don't run the program until the supervisor has recorded its process group.
        raise(Signal::SIGSTOP)?;
    }
    ensure!(
        has_parent(),
        "the supervisor exited before the program started"
    );
    // `exec` resets a handled signal to its default action.
    for signal in NEVER_IGNORED {
        signal_hook::flag::register(signal as i32, std::sync::Arc::default())?;
    }
    if let Ok(limit) = env::var(FILE_LIMIT_VARIABLE) {
        set_file_limit(limit.parse()?);
    }
    if let Some(mark) = Mark::from_environment() {
        mark.apply();
    }
    let mut command = Command::new(&program);
    command
        .env_remove(MARK_VARIABLE)
        .env_remove(FAILURE_FILE_VARIABLE)
        .env_remove(FILE_LIMIT_VARIABLE);
    // With socket activation, a program only uses inherited sockets that are addressed to its PID.
    if env::var_os("LISTEN_PID") == Some(parent) {
        command
            .env("LISTEN_PID", process::id().to_string())
            .env_remove("LISTEN_PIDFDID");
    }
    Err(explain(&program, &command.args(arguments).exec()))
}

fn explain(program: &OsStr, error: &io::Error) -> anyhow::Error {
    let name = program.display();
    match interpreter(program).filter(|path| !Path::new(path).exists()) {
        Some(path) if path.ends_with('\r') => {
            anyhow!("cannot execute `{name}`: it has Windows line endings; convert them to LF")
        }
        Some(path) => anyhow!("cannot execute `{name}`: its interpreter `{path}` does not exist"),
        None => anyhow!("cannot execute `{name}` or its interpreter: {error}"),
    }
}

/// Returns the path on a script's `#!` line.
fn interpreter(program: &OsStr) -> Option<String> {
    let script = File::open(candidates(program)?.first()?).ok()?;
    let mut line = String::new();
    BufReader::new(script.take(256)).read_line(&mut line).ok()?;
    let mut words = line.strip_prefix("#!")?.split([' ', '\t', '\n']);
    words.find(|word| !word.is_empty()).map(Into::into)
}

/// Checks that the program exists, so a typo fails now instead of during a failover or scheduled
/// run.
pub(super) fn check(program: &OsStr) -> anyhow::Result<()> {
    let name = without_passwords(&program.to_string_lossy());
    let Some(files) = candidates(program) else {
        return Ok(());
    };
    if files
        .iter()
        .any(|file| access(file, AccessFlags::X_OK).is_ok())
    {
        return Ok(());
    }
    if !files.is_empty() {
        return Err(
            anyhow!("`{name}` is not executable; try `chmod +x`").context(Failure::NotExecutable)
        );
    }
    let advice = if Path::new(program).is_file() {
        format!("did you mean `./{name}`?")
    } else if name.contains(' ') {
        "to run a shell command, use `-- sh -c '…'`".into()
    } else {
        "check the spelling and your PATH".into()
    };
    Err(anyhow!("program `{name}` not found; {advice}").context(Failure::NotFound))
}

/// Returns the files that `program` may refer to, or `None` if that depends on an unset `PATH`.
fn candidates(program: &OsStr) -> Option<Vec<PathBuf>> {
    let mut files: Vec<PathBuf> = match env::var_os("PATH") {
        _ if program.as_encoded_bytes().contains(&b'/') => vec![program.into()],
        Some(path) => env::split_paths(&path)
            .map(|folder| folder.join(program))
            .collect(),
        None => return None,
    };
    files.retain(|file| file.is_file());
    Some(files)
}
