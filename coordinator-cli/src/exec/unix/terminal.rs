//! Lends the terminal to a program that reads it.
//!
//! Only one process group can read a terminal, and that group gets Ctrl-C. So the supervisor keeps
//! the terminal until the kernel stops the program for touching it.

use std::fs::File;

use nix::sys::signal::{SigSet, Signal, killpg};
use nix::unistd::{Pid, getpgrp, tcgetpgrp, tcsetpgrp};

/// The terminal while it is lent. Dropping this takes it back.
pub(super) struct Terminal {
    group: Pid,
    wanted: Option<File>,
    lent: Option<File>,
}

impl Terminal {
    pub(super) fn new(group: Pid) -> Self {
        Self {
            group,
            wanted: None,
            lent: None,
        }
    }

    pub(super) fn want(&mut self) {
        self.wanted = File::open("/dev/tty").ok();
    }

    /// A supervisor in the background has no terminal to lend: the program waits for `fg`.
    pub(super) fn lend_if_wanted(&mut self) {
        if let Some(device) = self
            .wanted
            .take_if(|device| tcgetpgrp(device) == Ok(getpgrp()))
        {
            // This signal would stop us when we take the terminal back.
            SigSet::from(Signal::SIGTTOU).thread_block().ok();
            tcsetpgrp(&device, self.group).ok();
            killpg(self.group, Signal::SIGCONT).ok();
            self.lent = Some(device);
        }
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
