//! The stored state of a *schedule set*, whose schedules come from the rows of a user's table.
//!
//! An item set assigns each row to one member, which runs it as the schedule `SET/ROW`.

use std::collections::BTreeSet;
use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use coordinator_core::{BoxError, Document, Keyspace};
use futures_util::{StreamExt, TryStreamExt, stream};
use tokio::time::Instant;

use super::{CONCURRENT_READS, ScheduleControl, ScheduleError, parts};
use crate::runtime::context::Context;
use crate::runtime::failures::Listed;
use crate::schedule::catalog::{Listing, Requests, Table};

/// How long one call keeps starting removals, so that a large deletion doesn't delay other edits.
const REMOVAL_TIME: Duration = Duration::from_secs(1);

/// A handle to a schedule set.
#[derive(Debug, Clone)]
pub struct ScheduleSet {
    pub(crate) context: Arc<Context>,
    pub(crate) name: String,
}

impl ScheduleSet {
    /// Returns the name of the item set that assigns the rows.
    pub fn item_set(&self) -> String {
        format!("schedules:{}", self.name)
    }

    /// Returns the name of a row's schedule.
    pub fn schedule_name(&self, row: &str) -> String {
        format!("{}/{row}", self.name)
    }

    /// Lists a problem in the node's health for a while. `None` means that it is over.
    pub fn set_problem(&self, problem: Option<&str>) {
        let (failures, name) = (&self.context.failures, format!("schedules/{}", self.name));
        match problem {
            Some(problem) => failures.list(&name, problem, Listed::Briefly),
            None => failures.remove(&name),
        }
    }

    /// Returns the rows that have a schedule in the catalog.
    pub async fn stored_rows(&self) -> Result<BTreeSet<String>, BoxError> {
        let (store, prefix) = (parts(&self.context)?.0, self.schedule_name(""));
        let catalog = Table::<Listing>::read(store, &self.context.group).await?;
        let names = catalog.rows.keys();
        let rows = names.filter_map(|name| name.strip_prefix(&prefix));
        Ok(rows.map(str::to_owned).collect())
    }

    /// Returns the items that a member may be running.
    pub async fn assigned_items(&self) -> Result<Vec<String>, BoxError> {
        let (context, set) = (&self.context, Keyspace::from(self.item_set()));
        let store = context.backend.assignments.as_deref();
        let store = store.ok_or("schedule sets need a backend with assignments")?;
        let Some(stored) = context.load_document(store, &set, context.now()).await? else {
            return Ok(Vec::new());
        };
        let document = Document::decode(stored.epoch, &stored.document)?;
        let items = document.items().into_iter().flatten();
        Ok(items.map(|(_, item)| item.to_owned()).collect())
    }

    /// Removes the schedules of rows that aren't assigned. Those that have a run in progress, or that
    /// there is no time for, stay in [`Self::stored_rows`].
    pub async fn remove(&self, rows: BTreeSet<String>) -> Result<(), ScheduleError> {
        let started = Instant::now();
        let removals = stream::iter(rows)
            .take_while(|_| ready(started.elapsed() < REMOVAL_TIME))
            .map(|row| self.clear(row))
            .buffered(CONCURRENT_READS);
        let cleared: Vec<_> = removals.try_collect().await?;
        let cleared: BTreeSet<_> = cleared.into_iter().flatten().collect();
        let Some(any) = cleared.first() else {
            return Ok(());
        };
        // The catalog comes last, so that an interrupted removal is repeated.
        let tables = ScheduleControl::new(self.context.clone(), any.clone());
        tables
            .edit::<Requests, _>(|rows| rows.retain(|name, _| !cleared.contains(name)))
            .await?;
        tables
            .edit::<Listing, _>(|rows| rows.retain(|name, _| !cleared.contains(name)))
            .await
    }

    /// Returns the name of the row's schedule if its record is now gone.
    async fn clear(&self, row: String) -> Result<Option<String>, ScheduleError> {
        let schedule = ScheduleControl::new(self.context.clone(), self.schedule_name(&row));
        let is_gone = match schedule.read().await {
            // An ordinary schedule can have the same prefix.
            Ok((record, fence)) => {
                record.ledger.in_set
                    && schedule.leader().await?.is_none()
                    && schedule.clear_record(fence).await?
            }
            Err(ScheduleError::NotFound { .. }) => true,
            Err(error) => return Err(error),
        };
        Ok(is_gone.then_some(schedule.name))
    }
}
