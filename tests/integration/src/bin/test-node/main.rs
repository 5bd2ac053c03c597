//! A standalone node for benchmarks and for tests that kill, suspend or partition processes.
//!
//! It runs the commands given as arguments, then reads more from stdin, one per line. It prints one
//! line per event, timestamped with a clock that all processes share.
//!
//! | command | action and output |
//! |---|---|
//! | `lead NAME` | campaigns repeatedly: `elected`, `acts`, `lost`, `stopped` |
//! | `hold NAME` | holds a lock, once or repeatedly, with the same output as `lead` |
//! | `job NAME` | holds a lock for a job that blocks a thread: see `leases` |
//! | `return` | returns from `main` without shutting down: `returned` |
//! | `resign NAME` | stops a `lead` or `hold`: `stopped`, then `resigned` |
//! | `shards KEYSPACE COUNT` | runs its shards, reporting each like a lease named `KEYSPACE/ID` |
//! | `project KEYSPACE COUNT` | runs a projection on each shard: see `projections` |
//! | `effects KEYSPACE COUNT` | applies events on each shard: see `effects` |
//! | `publish TOPIC COUNT` | publishes consecutive numbers from 0: `published`, `accepted` |
//! | `subscribe TOPIC` | `subscribed`, `got`, `gap`, `malformed`, `closed` |
//! | `members` | lists the members after each change: `members` |
//! | `quit` | shuts the node down: `down` |
//!
//! Settings follow a command as `name=value`. Durations are in milliseconds.
//!
//! `elected NAME TOKEN LEFT` and `acts NAME TOKEN LEFT` mean that the node held NAME under TOKEN,
//! with LEFT nanoseconds remaining in its trust window. `stopped NAME TOKEN` means that the work
//! has stopped. `paused NAME TOKEN` means that the work is paused because the store may consider
//! the node dead.

#![allow(clippy::print_stderr, reason = "this is a command-line tool")]

mod command;
mod effects;
mod leases;
mod messages;
#[cfg(feature = "mysql")]
mod mysql;
mod projections;
mod reporter;
mod shards;

use std::collections::BTreeMap;
use std::fmt::Display;
use std::io;
use std::process::ExitCode;
use std::time::Duration;

use clap::Parser;
use coordinator_harness::process::report;
use coordinator_node::{BoxError, ConnectError, Node, StartError};
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;

use command::Command;

/// A node that tests control with text commands.
#[derive(Debug, Parser)]
struct Options {
    /// Store URL, including Coordinator's parameters.
    #[arg(long)]
    url: String,
    #[arg(long, default_value = "g")]
    group: String,
    /// Static member name. Random by default.
    #[arg(long)]
    member: Option<String>,
    /// Membership TTL and default lease TTL, in milliseconds.
    #[arg(long, default_value_t = 2_000)]
    ttl: u64,
    /// Drain timeout, in milliseconds.
    #[arg(long, default_value_t = 2_000)]
    drain: u64,
    /// Commands to run at startup, one per argument.
    commands: Vec<String>,
}

#[tokio::main(worker_threads = 2)]
async fn main() -> ExitCode {
    let options = Options::parse();
    match run(options).await {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            let reported = print_line(format_args!("failed {}", chain(&*error)));
            ExitCode::from(if reported { 1 } else { 2 })
        }
    }
}

async fn run(options: Options) -> Result<(), BoxError> {
    let node = start(&options).await.map_err(tag_unreachable)?;
    print_line(format_args!("ready {}", node.id()));
    let mut work = Work { node: node.clone(), ends: BTreeMap::new(), tasks: JoinSet::new() };
    let mut commands = commands(options.commands);
    while let Some(line) = commands.recv().await {
        if line == "quit" {
            break;
        }
        if line == "return" {
            print_line("returned");
            return Ok(());
        }
        work.execute(&line)?;
    }
    let down = node.shutdown().await;
    work.tasks.join_all().await;
    match down {
        Ok(()) => print_line("down"),
        Err(error) => print_line(format_args!("down {error}")),
    };
    Ok(())
}

/// A node gives up if it can't join within its TTL. Tests use TTLs of about a second, so this starts
/// it again twice, as a supervisor would.
async fn start(options: &Options) -> Result<Node, StartError> {
    let mut restarts = 0..2;
    loop {
        let mut builder = Node::builder(options.group.clone())
            .url(options.url.clone())
            .ttl(Duration::from_millis(options.ttl))
            .drain_timeout(Duration::from_millis(options.drain));
        if let Some(member) = options.member.clone() {
            builder = builder.member(member);
        }
        match builder.start().await {
            Err(StartError::Unavailable { .. }) if restarts.next().is_some() => {}
            started => return started,
        }
    }
}

/// Adds a fixed prefix to retryable startup errors. The prefix tells the soak test to restart the
/// node.
fn tag_unreachable(error: StartError) -> BoxError {
    match error {
        StartError::Connect(ConnectError::Unavailable { .. }) | StartError::Unavailable { .. } => {
            format!("cannot reach the store: {error}").into()
        }
        other => other.into(),
    }
}

/// The running commands.
struct Work {
    node: Node,
    /// The stop signal for each election or lock, keyed by name.
    ends: BTreeMap<String, oneshot::Sender<()>>,
    tasks: JoinSet<()>,
}

impl Work {
    fn execute(&mut self, line: &str) -> Result<(), BoxError> {
        let command = Command::parse(line);
        let node = self.node.clone();
        match command.verb() {
            "lead" => {
                let end = self.stop_signal(command.subject()?);
                self.spawn(leases::lead(node, command, end));
            }
            "hold" => {
                let end = self.stop_signal(command.subject()?);
                self.spawn(leases::hold(node, command, end));
            }
            "job" => self.spawn(leases::job(node, command)),
            "resign" => drop(self.ends.remove(command.subject()?)),
            "shards" => self.spawn(shards::run(node, command)),
            "project" => self.spawn(projections::run(node, command)),
            #[cfg(feature = "mysql")]
            "project-mysql" => self.spawn(mysql::run(node, command)),
            "effects" => self.spawn(effects::run(node, command)),
            "publish" => self.spawn(messages::publish(node, command)),
            "subscribe" => self.spawn(messages::subscribe(node, command)),
            "members" => self.spawn(members(node)),
            other => return Err(format!("unknown command `{other}`").into()),
        }
        Ok(())
    }

    /// Returns a signal that fires when a `resign` command is received for this election or lock.
    fn stop_signal(&mut self, name: &str) -> oneshot::Receiver<()> {
        let (end, ended) = oneshot::channel();
        self.ends.insert(name.to_owned(), end);
        ended
    }

    fn spawn(&mut self, work: impl Future<Output = Result<(), BoxError>> + Send + 'static) {
        self.tasks.spawn(async move {
            if let Err(error) = work.await {
                print_line(format_args!("error {}", chain(&*error)));
            }
        });
    }
}

/// Yields the commands from the arguments, then those from stdin. The channel closes at EOF.
fn commands(first: Vec<String>) -> mpsc::UnboundedReceiver<String> {
    let (sender, commands) = mpsc::unbounded_channel();
    let send = move |line| sender.send(line).is_ok();
    std::thread::spawn(move || {
        let typed = io::stdin().lines().map_while(Result::ok);
        for line in first.into_iter().chain(typed) {
            if !send(line) {
                return;
            }
        }
    });
    commands
}

async fn members(node: Node) -> Result<(), BoxError> {
    let mut members = node.members();
    loop {
        let names: Vec<_> = members.current().iter().map(|one| one.id.to_string()).collect();
        print_line(format_args!("members {}", names.join(",")));
        if !members.changed().await {
            return Ok(());
        }
    }
}

/// Prints an event for the test to read. If the test has exited, this process is about to be killed
/// anyway.
fn print_line(text: impl Display) -> bool {
    report(text).is_ok()
}

/// Formats an error and its causes on one line.
fn chain(error: &(dyn std::error::Error + 'static)) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(error) = cause {
        text = format!("{text}: {error}");
        cause = error.source();
    }
    text.replace('\n', " ")
}
