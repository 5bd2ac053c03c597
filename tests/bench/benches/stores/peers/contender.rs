//! Drives libraries and command-line tools through one interface.

use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use coordinator_harness::Program;
use coordinator_harness::process::now;

use crate::nodes::TIMEOUT;

/// The placeholder for the lock's name in a tool's arguments.
pub(super) const NAME: &str = "{name}";

/// `etcdctl` doesn't pass its stdin on, so every wrapper also gets it as descriptor 3.
const SHARE_STDIN: &str = r#"exec "$0" "$@" 3<&0"#;
/// The program that runs under a lock. It exits when its stdin closes, even if it was orphaned.
const HOLD: &str = "echo acquired; read -r _ <&3";

/// A way to take a lock.
pub(crate) struct Tool {
    pub(super) label: String,
    pub(super) kind: Kind,
    program: PathBuf,
    arguments: Vec<String>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    /// A long-lived process that follows [`super::protocol`].
    Library,
    /// A command that runs its trailing arguments under the lock, and then exits.
    Wrapper,
}

impl Tool {
    pub(crate) fn library(label: &str, program: PathBuf, client: &str, url: &str) -> Self {
        Self { kind: Kind::Library, ..Self::wrapper(label, program, &[client, url, NAME]) }
    }

    pub(super) fn wrapper(label: &str, program: PathBuf, arguments: &[&str]) -> Self {
        Self {
            label: label.to_owned(),
            kind: Kind::Wrapper,
            program,
            arguments: arguments.iter().map(ToString::to_string).collect(),
        }
    }

    /// Creates idle contenders for the lock `name`.
    pub(crate) async fn contenders(&self, name: &str, count: usize) -> Result<Vec<Contender<'_>>> {
        let mut contenders = Vec::new();
        for _ in 0..count {
            contenders.push(Contender::start(self, name).await?);
        }
        Ok(contenders)
    }
}

/// One of the parties that compete for a lock.
pub(crate) struct Contender<'a> {
    tool: &'a Tool,
    arguments: Vec<String>,
    process: Option<Program>,
}

impl<'a> Contender<'a> {
    pub(crate) async fn start(tool: &'a Tool, name: &str) -> Result<Self> {
        let arguments: Vec<_> = tool.arguments.iter().map(|it| it.replace(NAME, name)).collect();
        let mut contender = Self { tool, arguments, process: None };
        if tool.kind == Kind::Library {
            contender.process = Some(Program::start(&mut contender.command())?);
            contender.time_of("ready").await?;
        }
        Ok(contender)
    }

    /// Starts to acquire the lock.
    pub(crate) fn request(&mut self) -> Result<()> {
        match self.tool.kind {
            Kind::Library => self.process()?.send("acquire")?,
            Kind::Wrapper => {
                let mut command = Command::new("sh");
                command.args(["-c", SHARE_STDIN]).arg(&self.tool.program);
                command.args(&self.arguments).args(["sh", "-c", HOLD]);
                self.process = Some(Program::start(&mut command)?);
            }
        }
        Ok(())
    }

    /// Waits for the lock, and returns the time at which the work started.
    pub(super) async fn acquired(&mut self) -> Result<Duration> {
        self.time_of("acquired").await
    }

    /// Releases the lock, and returns the time at which the work stopped.
    pub(super) async fn release(&mut self) -> Result<Duration> {
        let sent_at = now();
        self.process()?.send("release")?;
        match self.tool.kind {
            Kind::Library => self.time_of("released").await,
            Kind::Wrapper => {
                let status = self.process()?.end().await?;
                ensure!(status.success(), "{} failed: {status}", self.tool.label);
                Ok(sent_at)
            }
        }
    }

    /// Sends `SIGKILL` to the process but not its children, and returns the time of the signal.
    pub(super) fn kill(&mut self) -> Result<Duration> {
        Ok(self.process()?.kill()?)
    }

    /// Acquires and releases the lock in a loop, and returns one timestamp per cycle.
    pub(crate) async fn cycle(&mut self, duration: Duration) -> Result<Vec<Duration>> {
        match self.tool.kind {
            Kind::Library => self.cycle_library(duration).await,
            Kind::Wrapper => self.cycle_wrapper(duration).await,
        }
    }

    async fn cycle_library(&mut self, duration: Duration) -> Result<Vec<Duration>> {
        let (process, mut times) = (self.process()?, Vec::new());
        process.send(&format!("cycle {}", duration.as_millis()))?;
        loop {
            let event = process.next().await.context("the client exited")?;
            if event.text == "done" {
                return Ok(times);
            }
            times.push(event.at);
        }
    }

    async fn cycle_wrapper(&self, duration: Duration) -> Result<Vec<Duration>> {
        let mut command = tokio::process::Command::from(self.command());
        command.arg("true").stdin(Stdio::null()).kill_on_drop(true);
        let (end, mut times) = (now() + duration, Vec::new());
        // It takes two timestamps to time a cycle.
        while now() < end || times.len() < 2 {
            let status = command.status().await?;
            ensure!(status.success(), "{} failed: {status}", self.tool.label);
            times.push(now());
        }
        Ok(times)
    }

    fn command(&self) -> Command {
        let mut command = Command::new(&self.tool.program);
        command.args(&self.arguments);
        command
    }

    async fn time_of(&mut self, event: &str) -> Result<Duration> {
        let event = self.process()?.until(event, TIMEOUT).await;
        Ok(event.with_context(|| self.tool.label.clone())?.at)
    }

    fn process(&mut self) -> Result<&mut Program> {
        self.process.as_mut().context("the lock was not requested")
    }
}
