//! Calls to this release's new items that compiled only because of type inference or coercion. A new
//! impl, method or name can break them without changing any signature. This file is only compiled.

use std::sync::Arc;
use std::time::Duration;

use coordinator_node::export::Warning;
use coordinator_node::postgres::EventTable;
use coordinator_node::{BoxError, Node, Operator, OwnedShard, RunError, ScheduleRow, ScheduleSet};

/// A source can be a function, an async closure, or a closure that returns a future.
pub fn sources(node: &Node, tenants: Arc<Vec<String>>) -> [ScheduleSet; 3] {
    async fn query() -> anyhow::Result<Vec<(i64, String, Option<String>)>> {
        Ok(Vec::new())
    }
    let captured = tenants.clone();
    [
        node.schedules("function", query),
        node.schedules(String::from("closure"), async move || {
            let rows = captured.iter().map(|name| ScheduleRow::new(name, "@daily"));
            Ok::<_, BoxError>(rows.collect())
        }),
        node.schedules("block", move || async move {
            Ok::<_, std::io::Error>(vec![(tenants.len(), "@daily")])
        }),
    ]
}

/// Integers need no suffix, and `None` needs no type.
pub fn rows(zone: &str) -> [ScheduleRow; 5] {
    [
        (1, "@daily").into(),
        (2, "@daily", None).into(),
        (3, "@daily", Some(zone.into())).into(),
        ("acme", String::from("@daily"), zone).into(),
        ScheduleRow::new(4, "@daily").time_zone(zone),
    ]
}

/// The work's parameter and error type are inferred, and it can consume what it captures.
pub async fn work(set: ScheduleSet, client: String) -> Result<(), RunError> {
    set.concurrency(10)
        .keep_removed(Duration::from_secs(60))
        .description("Sends a report")
        .stop_when(async {})
        .run(async move |run| {
            let _tenant: u64 = run.name.parse()?;
            drop(client);
            Ok(())
        })
        .await
}

/// The bound is an `i64`, and `?` converts a `TableError`.
pub async fn table(node: &Node, shard: &OwnedShard) -> Result<i64, BoxError> {
    let events = node.postgres().ok_or("not Postgres")?.event_table("events", String::from("id"));
    let mut position = 0;
    while let Some(bound) = shard.until_drain(events.wait_for_rows(position)).await.transpose()? {
        position = bound;
    }
    Ok(position)
}

/// The closure's parameter is inferred.
pub async fn moves(old: &Operator, new: &Operator) -> anyhow::Result<Duration> {
    let state = old.state().replace(true).on_warning(|warning| match warning {
        Warning::Overwriting { found, .. } => println!("{}", found.join(", ")),
        other => println!("{other}"),
    });
    let plan = state.plan_move(new).await?;
    Ok(plan.downtime.max(plan.quarantine.unwrap_or_default()))
}

/// These handles clone themselves, and not a reference or a value that they dereference to.
pub fn clones(set: &ScheduleSet, table: &EventTable) -> (ScheduleSet, EventTable) {
    (set.clone(), table.clone())
}
