//! The `shards` command.

use std::time::Duration;

use coordinator_node::{BoxError, Node, OwnedShard, ShardConfig};

use crate::command::Command;
use crate::reporter::HoldReporter;

/// The default interval between `acts` reports.
const EVERY: Duration = Duration::from_millis(20);

/// Timing settings for a shard's work.
#[derive(Debug, Clone)]
struct Pace {
    keyspace: String,
    every: Duration,
    /// How long the work takes to drain.
    linger: Duration,
}

/// Runs this node's shards until it shuts down. Settings: `drain`, `every` and `linger`.
pub(crate) async fn run(node: Node, command: Command) -> Result<(), BoxError> {
    let pace = Pace {
        keyspace: command.subject()?.to_owned(),
        every: command.duration("every")?.unwrap_or(EVERY),
        linger: command.duration("linger")?.unwrap_or_default(),
    };
    let config = config(&command)?;
    node.sharding(config).run(move |shard| work(shard, pace.clone())).await?;
    Ok(())
}

/// Builds the shard configuration for a command.
pub(crate) fn config(command: &Command) -> Result<ShardConfig, BoxError> {
    let drain = command.duration("drain")?.unwrap_or(Duration::from_secs(2));
    let config = ShardConfig::new(command.subject()?, command.count()?);
    Ok(config.drain_timeout(drain).reshard_interval(Duration::from_millis(50)))
}

async fn work(shard: OwnedShard, pace: Pace) -> Result<(), BoxError> {
    let name = format!("{}/{}", pace.keyspace, shard.id());
    let Some(reporter) = HoldReporter::begin(&name, shard.view()) else {
        return Ok(());
    };
    let finished = async {
        shard.draining().await;
        tokio::time::sleep(pace.linger).await;
    };
    tokio::select! {
        () = reporter.act_until_lost(pace.every, true) => {}
        () = finished => {}
    }
    Ok(())
}
