//! Members as processes.

use std::io;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, bail};
use coordinator_harness::Program;
use coordinator_harness::process::{Event, now};
use futures_util::future::select_all;
use tokio::time::{timeout, timeout_at};

use super::{LONG, Sandbox, Store as _, Tested};

/// A process that runs one node, and the events it has printed.
pub(crate) struct Member {
    pub(crate) name: String,
    url: String,
    program: Program,
    output: Vec<Event>,
    /// The number of events that were consumed or skipped.
    read: usize,
    pub(crate) killed: Option<Duration>,
}

impl Member {
    /// Starts a member, and sends it these commands.
    pub(crate) fn start(name: &str, url: &str, ttl: Duration, orders: &[&str]) -> io::Result<Self> {
        let mut command = Command::new(env!("CARGO_BIN_EXE_test-node"));
        command
            .args(["--url", &Sandbox::url_of(name, url)])
            .args(["--member", name])
            .args(["--ttl", &ttl.as_millis().to_string()])
            .args(orders);
        Ok(Self {
            name: name.to_owned(),
            url: url.to_owned(),
            program: Program::start(&mut command)?,
            output: Vec::new(),
            read: 0,
            killed: None,
        })
    }

    pub(crate) fn send(&mut self, order: &str) -> io::Result<()> {
        self.program.send(order)
    }

    /// Waits for the next unconsumed event with this prefix.
    pub(crate) async fn until(&mut self, beginning: &str) -> Tested<Event> {
        self.until_within(beginning, LONG).await
    }

    /// Like `until`, with a custom timeout. Cancel safe.
    pub(crate) async fn until_within(&mut self, beginning: &str, limit: Duration) -> Tested<Event> {
        let deadline = tokio::time::Instant::now() + limit;
        loop {
            while let Some(event) = self.output.get(self.read) {
                self.read += 1;
                if event.text.starts_with(beginning) {
                    return Ok(event.clone());
                }
            }
            match timeout_at(deadline, self.program.next()).await {
                Ok(Some(event)) => self.output.push(event),
                Ok(None) => bail!(
                    "{} has ended before `{beginning}`: {}",
                    self.name,
                    self.words()
                ),
                Err(_) => bail!("{} did not say `{beginning}`: {}", self.name, self.words()),
            }
        }
    }

    /// Collects its events for `span`.
    pub(crate) async fn listen(&mut self, span: Duration) {
        let deadline = tokio::time::Instant::now() + span;
        while let Ok(Some(event)) = timeout_at(deadline, self.program.next()).await {
            self.output.push(event);
        }
    }

    /// Skips all events so far.
    pub(crate) async fn skip(&mut self) {
        self.read = self.output().await.len();
    }

    /// All events so far.
    pub(crate) async fn output(&mut self) -> &[Event] {
        self.program.catch_up();
        while let Ok(Some(event)) = timeout(Duration::ZERO, self.program.next()).await {
            self.output.push(event);
        }
        &self.output
    }

    /// The number of events with this prefix so far.
    pub(crate) async fn count(&mut self, beginning: &str) -> usize {
        let output = self.output().await;
        output
            .iter()
            .filter(|event| event.text.starts_with(beginning))
            .count()
    }

    pub(crate) fn kill(&mut self) -> io::Result<Duration> {
        let at = self.program.kill()?;
        self.killed = Some(at);
        Ok(at)
    }

    pub(crate) fn suspend(&mut self) -> io::Result<Duration> {
        Sandbox::suspend(&mut self.program, &self.url)
    }

    pub(crate) fn resume(&mut self) -> io::Result<Duration> {
        self.program.resume()
    }

    /// Asks it to shut down, and waits until it has.
    pub(crate) async fn quit(&mut self) -> Tested {
        self.send("quit")?;
        self.until("down").await?;
        let ended = timeout(LONG, self.program.end())
            .await
            .context("it stays")??;
        anyhow::ensure!(ended.success(), "{} ended with {ended}", self.name);
        Ok(())
    }

    /// Its events for an error message, without the periodic reports that it acts.
    fn words(&self) -> String {
        let words = self
            .output
            .iter()
            .filter(|event| !event.text.starts_with("acts"));
        let began = self.output.first().map_or_else(now, |event| event.at);
        let shown: Vec<_> = words
            .map(|event| format!("{:?} {}", event.at.saturating_sub(began), event.text))
            .collect();
        shown.join("; ")
    }
}

/// Waits until one of these members prints an event with this prefix. Returns the member's index and the event.
pub(crate) async fn first_of(members: &mut [Member], beginning: &str) -> Tested<(usize, Event)> {
    let waits = members
        .iter_mut()
        .map(|member| Box::pin(member.until(beginning)));
    let (event, sandbox, _) = select_all(waits).await;
    let words = || {
        format!(
            "all said: {:#?}",
            members.iter().map(Member::words).collect::<Vec<_>>()
        )
    };
    Ok((sandbox, event.with_context(words)?))
}

/// Waits until one of these members acts as the leader of `x` later than `after`. Returns its index and the time.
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
