//! The commands for operators. None of them joins the group.

mod bus;
mod checkpoint;
mod fleet;
mod history;
mod lists;
mod metrics;
mod monitor;
mod output;
mod requests;
mod schedules;
mod screen;
mod serve;
mod watch;

use std::io::ErrorKind;
use std::process::ExitCode;

use coordinator_node::{Node, Operator};

use self::output::Output;
use crate::target::{Access, Target};

#[derive(clap::Subcommand)]
pub(crate) enum Command {
    /// Show live who leads, who owns which shard, and what just moved
    #[command(after_help = "Examples:
  coordinator watch
  coordinator watch orders
  coordinator watch --json | jq -c .leaders")]
    Watch(watch::Arguments),
    /// List the elections that have a leader
    #[command(after_help = "Examples:
  coordinator leaders --group billing
  coordinator leaders --json | jq -r '.[].member'")]
    Leaders(Output),
    /// List the live members
    #[command(after_help = "Examples:
  coordinator members --group billing
  coordinator members --json | jq length")]
    Members(Output),
    /// List who owns which shards
    #[command(after_help = "Examples:
  coordinator shards
  coordinator shards orders --json | jq -r '.[0].shards[17].owner'")]
    Shards(lists::Shards),
    /// List the locks that are held
    #[command(after_help = "Examples:
  coordinator locks
  coordinator locks account/")]
    Locks(lists::Locks),
    /// List the schedules, with their last and next runs
    #[command(after_help = "Examples:
  coordinator schedules
  coordinator schedules backup --json")]
    Schedules(schedules::Arguments),
    /// Show the last terms, locks and moves of shards, with their causes
    #[command(after_help = "Examples:
  coordinator history
  coordinator history scheduler -n 100
  coordinator history --member web-1")]
    History(history::History),
    /// Explain how a shard came to its owner
    #[command(after_help = "Examples:
  coordinator why 17
  coordinator why orders/17")]
    Why(history::Why),
    /// Read or send messages of the group
    #[command(after_help = "Examples:
  coordinator bus tail prices
  coordinator bus publish prices 42")]
    #[command(subcommand)]
    Bus(bus::Command),
    /// Ask the leader of an election to finish, so that another takes over
    #[command(after_help = "Examples:
  coordinator resign scheduler
  coordinator resign schedule/backup --timeout 5m")]
    Resign(requests::Resign),
    /// Ask the leader of an election to hand over to one candidate
    #[command(after_help = "Examples:
  coordinator transfer scheduler web-2")]
    Transfer(requests::Transfer),
    /// Ask a member to finish its work, give everything up and shut down
    #[command(after_help = "Examples:
  coordinator drain web-1 --timeout 2m")]
    Drain(requests::Drain),
    /// Read or reset the saved positions of shards
    #[command(after_help = "Examples:
  coordinator checkpoint list
  coordinator checkpoint reset orders/17 --to 1500")]
    #[command(subcommand)]
    Checkpoint(checkpoint::Command),
    /// Serve a live page, /state.json, /metrics, /healthz and /readyz
    #[command(after_help = "Examples:
  coordinator serve
  coordinator serve --listen 0.0.0.0:9466")]
    Serve(serve::Arguments),
}

impl Command {
    pub(crate) async fn run(self, target: &Target) -> anyhow::Result<ExitCode> {
        let builder = Node::builder(target.group.as_str()).member("operator");
        let backend = target.connect(self.access()).await?;
        let operator = builder.backend(backend).operator().await?;
        let is_closed_pipe = |error: &std::io::Error| error.kind() == ErrorKind::BrokenPipe;
        match self.run_as(&operator).await {
            Err(error) if !error.downcast_ref().is_some_and(is_closed_pipe) => Err(error),
            _ => Ok(ExitCode::SUCCESS),
        }
    }

    fn access(&self) -> Access {
        match self {
            Self::Watch(_) | Self::Serve(_) | Self::Bus(bus::Command::Tail(_)) => Access::Follow,
            _ => Access::Inspect,
        }
    }

    async fn run_as(self, operator: &Operator) -> anyhow::Result<()> {
        match self {
            Self::Leaders(output) => lists::leaders(operator, output).await,
            Self::Members(output) => lists::members(operator, output).await,
            Self::Watch(command) => command.run(operator).await,
            Self::Shards(command) => command.run(operator).await,
            Self::Locks(command) => command.run(operator).await,
            Self::Schedules(command) => command.run(operator).await,
            Self::History(command) => command.run(operator).await,
            Self::Why(command) => command.run(operator).await,
            Self::Bus(command) => command.run(operator).await,
            Self::Resign(command) => command.run(operator).await,
            Self::Transfer(command) => command.run(operator).await,
            Self::Drain(command) => command.run(operator).await,
            Self::Checkpoint(command) => command.run(operator).await,
            Self::Serve(command) => command.run(operator).await,
        }
    }
}
