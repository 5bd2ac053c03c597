//! The process group of the program, with its watchdog and its files.

use std::ffi::OsString;
use std::fs::{self, File, Permissions};
use std::io::{self, Read as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, bail};
use coordinator_node::MemberId;
use nix::errno::Errno;
use nix::sys::signal::{Signal, kill, killpg};
use nix::sys::wait::{WaitStatus, waitpid};
use nix::unistd::Pid;
use rustix::process::{WaitOptions, wait};
use tempfile::TempDir;
use tokio::signal::unix::{self, SignalKind};
use tracing::warn;

use super::holding::Variables;
use super::launcher;
use super::terminal::Terminal;
use super::watchdog::Watchdog;

const STATE: &str = "state";
const ACK: &str = "ack";
/// A revision has at most 20 digits. Reading a huge file would delay renewals.
const MAX_ACK_BYTES: u64 = 1024;

/// The exit code by which a shell reports a death by this signal.
pub(super) fn code_of(signal: Signal) -> u8 {
    128 + signal as u8
}

/// A running program. Dropping it kills its group, and waits until that is gone.
pub(super) struct Program {
    // Fields are dropped in this order: the watchdog must outlast the group.
    group: Group,
    watchdog: Watchdog,
    terminal: Terminal,
    folder: TempDir,
    /// systemd's cleaner does not delete old temporary folders while they are locked.
    _folder_lock: File,
    child_events: unix::Signal,
    launched: bool,
    code: Option<u8>,
}

impl Program {
    pub(super) fn start(
        words: &[OsString],
        member: &MemberId,
        variables: &Variables,
        deadline: Duration,
    ) -> anyhow::Result<Self> {
        let folder = tempfile::Builder::new()
            .prefix("lease-")
            .permissions(Permissions::from_mode(0o755))
            .tempdir()
            .context("cannot create a temporary folder: set TMPDIR")?;
        let folder_lock = File::open(&folder)?;
        folder_lock.try_lock().ok();
        write_state(folder.path(), variables)?;
        // Orphans become our children, so that we can wait for their end.
        #[cfg(target_os = "linux")]
        nix::sys::prctl::set_child_subreaper(true)?;
        let child_events = unix::signal(SignalKind::child())?;
        let child = launcher::command(words)?
            .envs(variables)
            .env("COORDINATOR_MEMBER", member.as_str())
            .env("COORDINATOR_FILE", folder.path().join(STATE))
            .env("COORDINATOR_ACK", folder.path().join(ACK))
            .spawn()
            .context("cannot start a process")?;
        let group = Group(Pid::from_raw(child.id().cast_signed()));
        Ok(Self {
            watchdog: Watchdog::start(group.0, folder.path(), deadline)?,
            terminal: Terminal::new(group.0),
            group,
            folder,
            _folder_lock: folder_lock,
            child_events,
            launched: false,
            code: None,
        })
    }

    /// Waits until a child process may have ended or stopped.
    pub(super) async fn changed(&mut self) {
        self.child_events.recv().await;
    }

    /// Handles status changes of all child processes. Returns the exit code once the program has
    /// ended.
    pub(super) fn check(&mut self) -> anyhow::Result<Option<u8>> {
        loop {
            let (pid, raw) = match wait(WaitOptions::NOHANG | WaitOptions::UNTRACED) {
                Ok(Some((pid, raw))) => (Pid::from_raw(pid.as_raw_pid()), raw),
                Ok(None) | Err(rustix::io::Errno::CHILD) => break,
                Err(error) => return Err(error).context("cannot learn how the program ended"),
            };
            // `nix` cannot name a real-time signal that has ended a child.
            let as_code = WaitStatus::Exited(pid, 128 + raw.terminating_signal().unwrap_or(0));
            let status = WaitStatus::from_raw(pid, raw.as_raw()).unwrap_or(as_code);
            if pid == self.group.0 {
                self.note(status);
            } else {
                self.watchdog.note(status);
            }
        }
        if self.watchdog.has_failed() {
            bail!("the watchdog has died, so the program was killed");
        }
        self.terminal.lend_if_wanted();
        Ok(self.code)
    }

    /// Sets the time at which the watchdog kills the program. Returns `false` if it is too late.
    pub(super) fn allow_until(&mut self, deadline: Duration) -> bool {
        self.watchdog.set(deadline)
    }

    pub(super) fn is_gone(&self) -> bool {
        killpg(self.group.0, None).is_err()
    }

    pub(super) fn signal_group(&self, signal: Signal) {
        killpg(self.group.0, signal).ok();
    }

    /// Replaces the file, and signals only the program, because the signal would kill its children.
    pub(super) fn notify(&self, variables: &Variables, signal: Signal) -> anyhow::Result<()> {
        write_state(self.folder.path(), variables)?;
        kill(self.group.0, signal).ok();
        Ok(())
    }

    /// The revision that the program has acknowledged.
    pub(super) fn acked(&self) -> Option<u64> {
        let file = File::open(self.folder.path().join(ACK)).ok()?;
        let text = io::read_to_string(file.take(MAX_ACK_BYTES)).ok()?;
        text.trim().parse().ok()
    }

    fn note(&mut self, status: WaitStatus) {
        match status {
            WaitStatus::Exited(_, code) => self.code = Some(u8::try_from(code).unwrap_or(1)),
            WaitStatus::Signaled(_, signal, _) => self.code = Some(code_of(signal)),
            WaitStatus::Stopped(..) if !self.launched && self.watchdog.is_in_time() => {
                self.launched = true;
                self.signal_group(Signal::SIGCONT);
            }
            WaitStatus::Stopped(_, Signal::SIGTTIN | Signal::SIGTTOU) => self.terminal.want(),
            // The shell would not notice this Ctrl-Z, and the terminal would hang.
            WaitStatus::Stopped(_, Signal::SIGTSTP) => self.signal_group(Signal::SIGCONT),
            _ => {}
        }
    }
}

fn write_state(folder: &Path, variables: &Variables) -> anyhow::Result<()> {
    let lines: Vec<_> = variables
        .iter()
        .map(|(name, value)| format!("{name}={value}\n"))
        .collect();
    let draft = folder.join("draft");
    fs::write(&draft, lines.concat())
        .and_then(|()| fs::rename(&draft, folder.join(STATE)))
        .with_context(|| format!("cannot write into {}", folder.display()))
}

/// A process group, by the id of its first process.
struct Group(Pid);

impl Drop for Group {
    /// Blocks, because the caller releases the lease next.
    fn drop(&mut self) {
        match killpg(self.0, Signal::SIGKILL) {
            Ok(()) => while waitpid(Pid::from_raw(-self.0.as_raw()), None) != Err(Errno::ECHILD) {},
            Err(Errno::ESRCH) => {}
            Err(error) => warn!("cannot kill the process group {}: {error}", self.0),
        }
    }
}
