//! Calls to this release's new items that compiled only because of type inference or coercion. A new
//! impl, method or name can break them without changing any signature. This file is only compiled.

use std::time::Duration;

use coordinator_node::export::ExportFile;
use coordinator_node::postgres::{Batch, BatchConfig, BatchStatement, EventTable};
use coordinator_node::{Batches, Incoming, Operator, OwnedShard, Topic, WorkResult};

/// The key can be any kind of string, and the limit needs no suffix.
pub fn configs(
    shard: &OwnedShard,
    events: &EventTable,
    key: String,
) -> anyhow::Result<[Batches; 5]> {
    let config = BatchConfig::new().expression(&key).limit(50).idle_timeout(Duration::from_secs(5));
    Ok([
        shard.batches(events, "account")?,
        shard.batches(events, key.as_ref())?,
        shard.batches(events, key.clone())?,
        shard.batches(events, BatchConfig::default().key(key))?,
        shard.batches(events, config)?,
    ])
}

/// The error type comes from the closure.
pub async fn other_drivers(batch: Batch) -> anyhow::Result<Vec<i64>> {
    async fn run(_: BatchStatement) -> anyhow::Result<Option<String>> {
        Ok(None)
    }
    let claimed = batch.claim_with(async |statement| run(statement).await).await?;
    claimed.save_with(run).await?;
    Ok(claimed.ids().into())
}

/// The payload's type comes from the topic, and `?` converts a `ConsumeError`.
pub async fn consume(shard: OwnedShard) -> WorkResult {
    let mut orders = shard.consume(&Topic::<String>::new("orders")).await?;
    while let Some(incoming) = orders.next().await? {
        if let Incoming::Message(order) = incoming
            && order.payload.is_empty()
        {
            return Ok(orders.save().await?);
        }
    }
    Ok(())
}

/// `?` converts a `StateError`.
pub async fn plan(operator: &Operator, file: &mut ExportFile) -> anyhow::Result<String> {
    let plan = operator.state().replace(true).plan_import(file).await?;
    Ok(format!("{}: {}", file.exported_at(), [plan.overwrites, plan.users].concat().join(", ")))
}
