//! Members that run as subprocesses.

use std::io;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, bail};
use coordinator_harness::Program;
use coordinator_harness::process::{Event, now};
use futures_util::future::select_all;
use tokio::time::{timeout, timeout_at};

use super::{LONG, Tested};

/// A process that runs one node, and the events it has printed.
pub(crate) struct Member {
    pub(crate) name: String,
    #[cfg_attr(not(unix), expect(dead_code, reason = "only SQLite's tests read it"))]
    pub(crate) url: String,
    pub(crate) program: Program,
    output: Vec<Event>,
    /// The number of events that were consumed or skipped.
    read: usize,
    pub(crate) killed: Option<Duration>,
}

impl Member {
    /// Starts a member that runs the given commands.
    pub(crate) fn start(
        name: &str,
        url: &str,
        ttl: Duration,
        commands: &[&str],
    ) -> io::Result<Self> {
        let mut command = Command::new(env!("CARGO_BIN_EXE_test-node"));
        command
            .args(["--url", &with_session_name(url, name)])
            .args(["--member", name])
            .args(["--ttl", &ttl.as_millis().to_string()])
            .args(commands);
        Ok(Self {
            name: name.to_owned(),
            url: url.to_owned(),
            program: Program::start(&mut command)?,
            output: Vec::new(),
            read: 0,
            killed: None,
        })
    }

    pub(crate) fn send(&mut self, command: &str) -> io::Result<()> {
        self.program.send(command)
    }

    /// Waits for the next unconsumed event with this prefix.
    pub(crate) async fn until(&mut self, prefix: &str) -> Tested<Event> {
        self.until_within(prefix, LONG).await
    }

    /// Like `until`, but with a custom timeout. This method is cancel safe.
    pub(crate) async fn until_within(&mut self, prefix: &str, limit: Duration) -> Tested<Event> {
        let deadline = tokio::time::Instant::now() + limit;
        loop {
            while let Some(event) = self.output.get(self.read) {
                self.read += 1;
                if event.text.starts_with(prefix) {
                    return Ok(event.clone());
                }
            }
            match timeout_at(deadline, self.program.next()).await {
                Ok(Some(event)) => self.output.push(event),
                Ok(None) => {
                    bail!("{} exited before printing `{prefix}`: {}", self.name, self.transcript())
                }
                Err(_) => bail!(
                    "timed out waiting for {} to print `{prefix}`: {}",
                    self.name,
                    self.transcript()
                ),
            }
        }
    }

    /// Collects the member's events for `duration`.
    pub(crate) async fn listen(&mut self, duration: Duration) {
        let deadline = tokio::time::Instant::now() + duration;
        while let Ok(Some(event)) = timeout_at(deadline, self.program.next()).await {
            self.output.push(event);
        }
    }

    /// Marks all events printed so far as consumed.
    pub(crate) async fn skip(&mut self) {
        self.read = self.output().await.len();
    }

    /// Returns all events printed so far.
    pub(crate) async fn output(&mut self) -> &[Event] {
        self.program.catch_up();
        while let Ok(Some(event)) = timeout(Duration::ZERO, self.program.next()).await {
            self.output.push(event);
        }
        &self.output
    }

    /// Counts the events printed so far that start with `prefix`.
    pub(crate) async fn count(&mut self, prefix: &str) -> usize {
        let output = self.output().await;
        output.iter().filter(|event| event.text.starts_with(prefix)).count()
    }

    pub(crate) fn kill(&mut self) -> io::Result<Duration> {
        let at = self.program.kill()?;
        self.killed = Some(at);
        Ok(at)
    }

    /// Scenarios that also run on SQLite must use [`Store::suspend`](super::Store::suspend).
    pub(crate) fn suspend(&mut self) -> io::Result<Duration> {
        self.program.suspend()
    }

    pub(crate) fn resume(&mut self) -> io::Result<Duration> {
        self.program.resume()
    }

    /// Asks the member to shut down and waits for it to exit.
    pub(crate) async fn quit(&mut self) -> Tested {
        self.send("quit")?;
        self.until("down").await?;
        let ended =
            timeout(LONG, self.program.end()).await.context("the process did not exit")??;
        anyhow::ensure!(ended.success(), "{} exited with {ended}", self.name);
        Ok(())
    }

    /// Formats the member's output for an error message, omitting the periodic `acts` lines.
    fn transcript(&self) -> String {
        let words = self.output.iter().filter(|event| !event.text.starts_with("acts"));
        let began = self.output.first().map_or_else(now, |event| event.at);
        let shown: Vec<_> = words
            .map(|event| format!("{:?} {}", event.at.saturating_sub(began), event.text))
            .collect();
        shown.join("; ")
    }
}

/// On Postgres, sets the session name that `sessions_of` expects, because tests share a server and
/// reuse member names.
fn with_session_name(url: &str, member: &str) -> String {
    if !url.starts_with("postgres") {
        return url.to_owned();
    }
    let schema = url.split("schema=").nth(1).unwrap_or_default();
    let schema = schema.split('&').next().unwrap_or_default();
    format!("{url}&application_name={schema}_{member}")
}

/// Waits until one of these members prints an event with this prefix. Returns the member's index
/// and the event.
pub(crate) async fn first_of(members: &mut [Member], prefix: &str) -> Tested<(usize, Event)> {
    let waits = members.iter_mut().map(|member| Box::pin(member.until(prefix)));
    let (event, index, _) = select_all(waits).await;
    let words = || {
        format!(
            "output of all members: {:#?}",
            members.iter().map(Member::transcript).collect::<Vec<_>>()
        )
    };
    Ok((index, event.with_context(words)?))
}

/// Waits until a member reports leading `x` with a timestamp later than `after`. Returns the
/// member's index and the timestamp.
pub(crate) async fn until_one_leads(
    members: &mut [Member],
    after: Duration,
) -> Tested<(usize, Duration)> {
    loop {
        let (leader, acts) = first_of(members, "acts x").await?;
        if acts.at > after {
            return Ok((leader, acts.at));
        }
    }
}
