//! The `coordinator` command.

mod failure;
mod target;

use std::io::{Write as _, stderr};
use std::process::ExitCode;

use clap::{Parser, Subcommand};

use crate::failure::Failure;
use crate::target::Target;

/// Elections, locks, shards and schedules for any program, over SQLite, Postgres or Redis.
#[derive(Parser)]
#[command(name = "coordinator", version)]
struct Arguments {
    #[command(flatten)]
    target: Target,
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {}

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    run(Arguments::parse()).await.unwrap_or_else(|error| {
        let text = coordinator_core::with_causes(error.as_ref());
        writeln!(stderr(), "coordinator: {text}").ok();
        Failure::code_of(&error)
    })
}

async fn run(Arguments { target, command }: Arguments) -> anyhow::Result<ExitCode> {
    match command {}
}
