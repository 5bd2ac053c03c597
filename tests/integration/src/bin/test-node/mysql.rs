//! The `project-mysql` command, which is `project` for MySQL and has the same settings.

use std::time::Duration;

use coordinator_node::mysql::SaveIn as _;
use coordinator_node::{BoxError, Node, OwnedShard};
use sqlx::{AssertSqlSafe, MySqlPool};

use crate::command::Command;
use crate::shards;

pub(crate) async fn run(node: Node, command: Command) -> Result<(), BoxError> {
    let (url, by) = command
        .text("pool")
        .zip(command.text("by"))
        .ok_or("`project-mysql` requires `pool=URL` and `by=FUNCTION`")?;
    let (pool, step) = (MySqlPool::connect(url).await?, format!("SELECT {by}(?, ?)"));
    let config = shards::config(&command)?.restart_at_most(Duration::from_millis(500));
    node.sharding(config).run(move |shard| project(shard, pool.clone(), step.clone())).await?;
    Ok(())
}

async fn project(shard: OwnedShard, pool: MySqlPool, step: String) -> Result<(), BoxError> {
    while shard.tick(Duration::from_millis(20)).await {
        let mut tx = pool.begin().await?;
        let from: i64 = shard.load_in(&mut tx).await?.unwrap_or(0);
        let step = sqlx::query_scalar(AssertSqlSafe(step.clone()));
        let upto: i64 = step.bind(shard.id().get()).bind(from).fetch_one(&mut *tx).await?;
        shard.save_in(&mut tx, upto).await?;
        tx.commit().await?;
    }
    Ok(())
}
