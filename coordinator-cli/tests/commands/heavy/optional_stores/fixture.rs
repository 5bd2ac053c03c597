//! Runs commands against one store.

use std::process::Command;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use coordinator_servers::{Kubernetes, MySql};

use crate::lab::{Lab, MAX_WAIT, Process, binary};

/// Skips the first quarantine, and allows TTLs that outlast a test.
pub(crate) const READY: &str = "trust_empty_store=true&max_ttl=10m";

/// A program that runs until it is stopped.
pub(crate) const WORKER: &str = "echo working; exec sleep 600";

pub(crate) struct Store {
    pub(crate) lab: Lab,
    pub(crate) url: String,
}

impl Store {
    pub(crate) fn mysql(parameters: &str) -> Option<Self> {
        Some(Self::at(&MySql::shared()?.url(), parameters))
    }

    pub(crate) fn kubernetes(parameters: &str) -> Option<Self> {
        Some(Self::at(&Kubernetes::shared()?.url(), parameters))
    }

    /// Selects an unused prefix on a server.
    pub(crate) fn at(server: &str, parameters: &str) -> Self {
        static COUNT: AtomicU32 = AtomicU32::new(0);
        let number = COUNT.fetch_add(1, Ordering::Relaxed);
        let separator = if server.contains('?') { '&' } else { '?' };
        let url = format!("{server}{separator}prefix=cli{number}&{parameters}");
        Self { lab: Lab::new(), url }
    }

    pub(crate) fn start(&self, words: &str) -> Process {
        Process::start(self.command(words))
    }

    /// Runs a shell script under `exec`. The script can call the CLI as `$0`.
    pub(crate) fn exec(&self, options: &str, script: &str) -> Process {
        let mut command = self.command(&format!("exec {options} -- sh -c"));
        command.arg(script).arg(binary());
        Process::start(command)
    }

    /// Starts a [`WORKER`] and waits until it runs.
    #[track_caller]
    pub(crate) fn worker(&self, options: &str) -> Process {
        let mut process = self.exec(options, WORKER);
        process.after("working");
        process
    }

    /// See [`Lab::expect`].
    #[track_caller]
    pub(crate) fn expect(&self, words: &str, code: i32, part: &str) -> String {
        self.lab.expect(&format!("--backend {} {words}", self.url), code, part)
    }

    /// Repeats a command until its output contains `part`.
    #[track_caller]
    pub(crate) fn eventually(&self, words: &str, part: &str) {
        let deadline = Instant::now() + MAX_WAIT;
        loop {
            let text = self.expect(words, 0, "");
            if text.contains(part) {
                return;
            }
            assert!(Instant::now() < deadline, "`{words}` never printed `{part}`:\n{text}");
            std::thread::sleep(Duration::from_millis(200));
        }
    }

    pub(crate) fn command(&self, words: &str) -> Command {
        let mut command = self.lab.command(words);
        command.env("COORDINATOR_URL", &self.url);
        command
    }
}
