//! Launches the program. Its process starts as a copy of this executable.

use std::env::{self, ArgsOs};
use std::ffi::{OsStr, OsString};
use std::io;
use std::os::unix::process::{CommandExt as _, parent_id};
use std::path::{Path, PathBuf};
use std::process::{self, Command, ExitCode};

use anyhow::{Context as _, anyhow, ensure};
use coordinator_core::without_passwords;
use nix::sys::signal::{Signal, raise};
use nix::unistd::{AccessFlags, access};

use crate::failure::Failure;

pub(super) const NAME: &str = "lease-launcher";

/// `nohup` and `$(…)` pass signals on as ignored. Then a shell could not trap those of `--on-change`,
/// and the supervisor would not learn that the program wants the terminal.
const NEVER_IGNORED: [Signal; 5] = [
    Signal::SIGHUP,
    Signal::SIGUSR1,
    Signal::SIGUSR2,
    Signal::SIGTTIN,
    Signal::SIGTTOU,
];

/// A command that runs this executable under another name, in its own process group.
pub(super) fn helper(name: &str) -> io::Result<Command> {
    let mut command = if cfg!(target_os = "linux") {
        // This path still works after an upgrade has replaced the file.
        Command::new("/proc/self/exe")
    } else {
        Command::new(env::current_exe()?)
    };
    command.arg0(name).process_group(0);
    Ok(command)
}

/// A command whose process stops itself, and executes the program on SIGCONT.
pub(super) fn command(words: &[OsString]) -> io::Result<Command> {
    let mut command = helper(NAME)?;
    command.arg(process::id().to_string()).args(words);
    Ok(command)
}

pub(super) fn main(mut arguments: ArgsOs) -> anyhow::Result<ExitCode> {
    let (supervisor, program) = arguments
        .next()
        .zip(arguments.next())
        .context("no program")?;
    let has_supervisor = || supervisor == *parent_id().to_string();
    // The kernel then kills the program even if the watchdog dies with the supervisor.
    #[cfg(target_os = "linux")]
    nix::sys::prctl::set_pdeathsig(Signal::SIGKILL)?;
    if has_supervisor() {
        // The program must not run before the watchdog knows its group.
        raise(Signal::SIGSTOP)?;
    }
    ensure!(has_supervisor(), "the supervisor has ended");
    // `exec` resets a handled signal to its default action.
    for signal in NEVER_IGNORED {
        signal_hook::flag::register(signal as i32, std::sync::Arc::default())?;
    }
    let error = Command::new(&program).args(arguments).exec();
    let reason = anyhow!("`{}` or its interpreter: {error}", program.display());
    Err(reason.context(Failure::NotExecutable))
}

/// Checks that the program exists, so that a wrong name fails now instead of at a later fail-over
/// or scheduled run.
pub(super) fn check(program: &OsStr) -> anyhow::Result<()> {
    let name = without_passwords(&program.to_string_lossy());
    let mut files: Vec<PathBuf> = match env::var_os("PATH") {
        _ if program.as_encoded_bytes().contains(&b'/') => vec![program.into()],
        Some(path) => env::split_paths(&path)
            .map(|folder| folder.join(program))
            .collect(),
        None => return Ok(()),
    };
    files.retain(|file| file.is_file());
    if files
        .iter()
        .any(|file| access(file, AccessFlags::X_OK).is_ok())
    {
        return Ok(());
    }
    if !files.is_empty() {
        return Err(
            anyhow!("`{name}` is not executable: try `chmod +x`").context(Failure::NotExecutable)
        );
    }
    let advice = if Path::new(program).is_file() {
        format!("write `./{name}`")
    } else if name.contains(' ') {
        "for a line of shell, write `-- sh -c '…'`".into()
    } else {
        "check its name, and PATH".into()
    };
    Err(anyhow!("there is no program `{name}`: {advice}").context(Failure::NotFound))
}
