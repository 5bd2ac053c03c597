//! Moves the program to the foreground when it needs the terminal.
//!
//! Only the foreground process group can read from the terminal, and that group also receives
//! Ctrl-C. The supervisor therefore stays in the foreground until the kernel stops the program for
//! accessing the terminal.
//!
//! From then on, Ctrl-C no longer reaches the supervisor or the script that called it. If the program
//! fails after Ctrl-C, the supervisor delivers the signal to its own group when it exits.

use std::fs::File;
use std::os::unix::process::CommandExt as _;
use std::process::{Child, Command, Stdio};
use std::sync::OnceLock;

use nix::sys::signal::{SigSet, Signal, killpg};
use nix::unistd::{Pid, getpgrp, tcgetpgrp, tcsetpgrp};

use super::children::spawn_blocked;
use super::processes::has_own_proc;
use super::signals::{has_job_control, is_pending};

const KEYBOARD_SIGNALS: [Signal; 2] = [Signal::SIGINT, Signal::SIGQUIT];

static MISSED_SIGNAL: OnceLock<Signal> = OnceLock::new();

/// Records a signal for [`deliver_missed_signal`].
pub(super) fn record_missed_signal(signal: Signal) {
    MISSED_SIGNAL.get_or_init(|| signal);
}

/// Sends our process group the signal that it missed while the program had the terminal, if any.
pub(super) fn deliver_missed_signal() -> Option<Signal> {
    let signal = *MISSED_SIGNAL.get()?;
    // Zero means our own group. As group 1 in a container, our ID would mean every process.
    nix::sys::signal::kill(Pid::from_raw(0), signal).ok();
    Some(signal)
}

/// Tracks which process group owns the terminal. Dropping this returns the supervisor to the
/// foreground.
pub(super) struct Terminal {
    group: Pid,
    wanted: Option<File>,
    lent: Option<File>,
    recorder: Option<SignalRecorder>,
}

impl Terminal {
    pub(super) fn new(group: Pid) -> Self {
        Self {
            group,
            wanted: None,
            lent: None,
            recorder: None,
        }
    }

    pub(super) fn want(&mut self) {
        self.wanted = File::open("/dev/tty").ok();
    }

    /// Hands the terminal to the program if necessary. If the supervisor is a background job, the
    /// program has to wait for `fg`.
    pub(super) fn lend_if_wanted(&mut self) {
        if let Some(device) = self
            .wanted
            .take_if(|device| tcgetpgrp(device) == Ok(getpgrp()))
        {
            // Block SIGTTOU, which would otherwise suspend the supervisor when it takes the
            // terminal back.
            SigSet::from(Signal::SIGTTOU).thread_block().ok();
            if self.recorder.is_none() {
                self.recorder = SignalRecorder::start(self.group);
            }
            tcsetpgrp(&device, self.group).ok();
            killpg(self.group, Signal::SIGCONT).ok();
            self.lent = Some(device);
        }
        // At a shell's prompt, Ctrl-C only clears the line.
        self.recorder.take_if(|_| has_job_control(self.group));
    }

    /// Returns the signal that the user typed while the program had the terminal. Call this once,
    /// when the program has exited or been killed by `fatal`.
    pub(super) fn take_keystroke(&mut self, fatal: Option<Signal>) -> Option<Signal> {
        self.lent.as_ref()?;
        let recorder = self.recorder.take();
        KEYBOARD_SIGNALS
            .into_iter()
            .find(|&signal| match &recorder {
                Some(recorder) => recorder.has_received(signal),
                None => fatal == Some(signal),
            })
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        if let Some(device) = &self.lent {
            if tcgetpgrp(device) == Ok(self.group) {
                tcsetpgrp(device, getpgrp()).ok();
            }
            SigSet::from(Signal::SIGTTOU).thread_unblock().ok();
        }
    }
}

/// An idle process in the program's group, in which signals stay pending. The program's exit code
/// isn't enough: many programs handle Ctrl-C and exit with 1, and some exit with 130 without it.
struct SignalRecorder(Child);

impl SignalRecorder {
    fn start(group: Pid) -> Option<Self> {
        let mut cat = has_own_proc().then(|| Command::new("/bin/cat"))?;
        cat.env_clear().process_group(group.as_raw());
        cat.stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null());
        spawn_blocked(&mut cat).ok().map(Self)
    }

    fn has_received(&self, signal: Signal) -> bool {
        is_pending(Pid::from_raw(self.0.id().cast_signed()), signal)
    }
}

impl Drop for SignalRecorder {
    fn drop(&mut self) {
        // It may have been killed with its group, and already reaped.
        if let Ok(None) = self.0.try_wait() {
            self.0.kill().ok();
            self.0.wait().ok();
        }
    }
}
