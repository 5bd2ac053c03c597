//! The `checkpoint` commands.

use std::collections::BTreeMap;

use anyhow::{Context as _, Result, bail, ensure};
use coordinator_core::{FencingToken, Position, ShardId, StoredCheckpoint};
use coordinator_node::Operator;
use serde::Serialize;

use super::fleet::{self, ShardName, none, part};
use super::output::{Output, fit, print, print_data, print_json};
use crate::exec::request_checkpoint;

const PROGRAM_HELP: &str = r#"Examples:
  position=$(coordinator checkpoint load "$shard" --default 0) || exit
  coordinator checkpoint save "$shard" "$((position + 100))" || exit

Exits with 76 if the program doesn't own the shard. Stop working on it."#;

#[derive(clap::Subcommand)]
pub(crate) enum Command {
    /// List each shard's saved position
    #[command(after_help = "Examples:
  coordinator checkpoint list orders")]
    List {
        /// Only show this keyspace
        keyspace: Option<String>,
        #[command(flatten)]
        output: Output,
    },
    /// Print a shard's full saved position
    #[command(after_help = "Examples:
  coordinator checkpoint show orders/17")]
    Show {
        /// The shard, as KEYSPACE/NUMBER (or just NUMBER if there is only one keyspace)
        shard: ShardName,
        #[command(flatten)]
        output: Output,
    },
    /// Clear or overwrite a shard's saved position
    ///
    /// The shard must not have a live owner, so stop the keyspace's members first. This fences off
    /// all previous owners and prints the old position.
    #[command(after_help = "Examples:
  coordinator checkpoint reset orders/17
  coordinator checkpoint reset orders/17 --to 1500")]
    Reset {
        /// The shard, as KEYSPACE/NUMBER (or just NUMBER if there is only one keyspace)
        shard: ShardName,
        /// The new position [default: start from the beginning]
        #[arg(long, value_name = "POSITION", allow_negative_numbers = true)]
        to: Option<Position>,
    },
    #[command(flatten)]
    Program(ProgramCommand),
}

// These commands go through the program's supervisor, so they don't connect to the store.
#[derive(clap::Subcommand)]
pub(crate) enum ProgramCommand {
    /// Print the position to resume from, in a program under `exec --shards`
    ///
    /// This also fences off the shard's previous owners, so run it before you start processing.
    #[command(after_help = PROGRAM_HELP)]
    Load {
        /// A shard number from $COORDINATOR_SHARDS
        #[arg(value_parser = shard_number)]
        shard: u16,
        /// What to print if no position has been saved [default: print nothing]
        #[arg(long, value_name = "POSITION", allow_negative_numbers = true)]
        default: Option<String>,
    },
    /// Save a position, in a program under `exec --shards`
    ///
    /// You can save until the program exits or acknowledges the shard's revocation, including after
    /// SIGTERM. An earlier save never overwrites a later one. If the store is unavailable, this
    /// retries until the shard is lost. It must run as the same user as `exec`.
    #[command(after_help = PROGRAM_HELP)]
    Save {
        /// A shard number from $COORDINATOR_SHARDS
        #[arg(value_parser = shard_number)]
        shard: u16,
        /// Any text, up to 64 KiB
        #[arg(allow_hyphen_values = true)]
        position: String,
    },
}

fn shard_number(text: &str) -> Result<u16, &'static str> {
    text.parse()
        .map_err(|_| "expected one number from $COORDINATOR_SHARDS, without the keyspace")
}

impl ProgramCommand {
    pub(super) async fn run(self) -> Result<()> {
        match self {
            Self::Load { shard, default } => {
                let position = request_checkpoint(shard, None).await?.or(default);
                position.map_or(Ok(()), |position| print_data(position.as_bytes()))
            }
            Self::Save { shard, position } => {
                request_checkpoint(shard, Some(position)).await.map(drop)
            }
        }
    }
}

#[derive(Serialize)]
struct Checkpoint {
    keyspace: String,
    shard: u16,
    token: u64,
    position: Option<String>,
}

impl Command {
    pub(super) async fn run(self, operator: &Operator) -> Result<()> {
        match self {
            Self::List { keyspace, output } => list(operator, keyspace.as_deref(), output).await,
            Self::Show { shard, output } => show(operator, &shard, output).await,
            Self::Reset { shard, to } => reset(operator, &shard, to).await,
            Self::Program(command) => command.run().await,
        }
    }
}

async fn read(operator: &Operator, keyspace: &str) -> Result<BTreeMap<u16, Checkpoint>> {
    let store = part(operator.backend().checkpoints.as_ref())?;
    let stored = store.list(operator.group(), &keyspace.into()).await?;
    let checkpoints = stored.into_iter().map(|(shard, stored)| Checkpoint {
        keyspace: keyspace.to_owned(),
        shard: shard.get(),
        token: stored.fence.get(),
        position: stored.position.map(|it| it.to_string()),
    });
    Ok(checkpoints.map(|it| (it.shard, it)).collect())
}

async fn list(operator: &Operator, keyspace: Option<&str>, output: Output) -> Result<()> {
    let mut all = Vec::new();
    for keyspace in fleet::keyspaces(operator, keyspace).await? {
        all.extend(read(operator, &keyspace.name).await?.into_values());
    }
    let rows = all.iter().map(|it| {
        [
            format!("{}/{}", it.keyspace, it.shard),
            it.token.to_string(),
            fit(it.position.as_deref().unwrap_or("-"), 48),
        ]
    });
    let if_empty = match keyspace {
        Some(name) => format!("keyspace `{name}` has no checkpoints"),
        None => none(operator, "checkpoints"),
    };
    output.table(&all, ["SHARD", "TOKEN", "POSITION"], rows, &if_empty)
}

async fn show(operator: &Operator, name: &ShardName, output: Output) -> Result<()> {
    let (keyspace, shard) = name.find(operator).await?;
    let checkpoint = read(operator, &keyspace).await?.remove(&shard.number);
    if output.json {
        return print_json(&checkpoint);
    }
    let position = checkpoint
        .and_then(|it| it.position)
        .with_context(|| format!("{keyspace}/{} has no saved position", shard.number))?;
    print_data(position.as_bytes())
}

async fn reset(operator: &Operator, name: &ShardName, position: Option<Position>) -> Result<()> {
    let (keyspace, shard) = name.find(operator).await?;
    let label = format!("{keyspace}/{}", shard.number);
    let old = read(operator, &keyspace).await?.remove(&shard.number);
    // Include the epoch, to also fence off a former owner that was paused before it could claim the
    // shard.
    let epoch = fleet::keyspaces(operator, Some(&keyspace)).await?[0].epoch;
    let fence = FencingToken::new(old.as_ref().map_or(epoch, |it| it.token.max(epoch)) + 1);
    // Check for an owner after computing the fence, so a later owner is never fenced off. That
    // owner either claims the shard first, causing the reset to fail, or loads the new position.
    if let Some(owner) = name.find(operator).await?.1.owner {
        bail!(
            "cannot reset {label} while {owner} owns it; stop or drain all members that \
             serve `{keyspace}` first"
        );
    }
    let (new, shard) = (
        StoredCheckpoint { fence, position },
        ShardId::new(shard.number),
    );
    let store = part(operator.backend().checkpoints.as_ref())?;
    let is_replaced = store
        .replace(operator.group(), &keyspace.into(), shard, &new)
        .await?;
    ensure!(is_replaced, "cannot reset {label} because it is in use");
    print(&match old.and_then(|it| it.position) {
        Some(old) => format!("reset {label}; previous position: {old}"),
        None => format!("reset {label}; it had no saved position"),
    })
}
