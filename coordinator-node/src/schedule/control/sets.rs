//! The stored state of a schedule set, and the removal of schedules whose rows are gone (J9).

use std::collections::{BTreeMap, BTreeSet};
use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use coordinator_core::__private::excerpt;
use coordinator_core::{BoxError, Document, Keyspace};
use futures_util::{StreamExt, stream};
use jiff::Timestamp;
use tokio::time::Instant;
use tracing::{info, warn};

use super::{CONCURRENT_READS, ScheduleControl, ScheduleError, required_stores, store_error};
use crate::runtime::context::Context;
use crate::schedule::catalog::{Listing, Requests, Table};
use crate::schedule::plan::later;
use crate::schedule::poller::Reading;
use crate::schedule::row::ScheduleRow;

/// How long one refresh keeps starting removals, so that a large deletion doesn't delay other edits.
const REMOVAL_TIME: Duration = Duration::from_secs(1);

/// How long the planner relies on a catalog that needed no changes. A member can list a schedule
/// after its row is gone, and nothing announces that.
const CATALOG_INTERVAL: Duration = Duration::from_mins(1);

/// A handle to a schedule set's stored state.
pub(in crate::schedule) struct StoredSet {
    context: Arc<Context>,
    pub(in crate::schedule) name: String,
}

/// What happened to the schedule of a removed row.
#[derive(Clone, Copy, PartialEq)]
enum Removal {
    /// It is an ordinary schedule that has the set's prefix.
    NotInSet,
    /// It has a run in progress.
    Skipped,
    Kept,
    Deleted,
    DeletedWhilePaused,
    /// Only its entries in the tables are left.
    AlreadyGone,
}

impl StoredSet {
    pub(in crate::schedule) fn new(context: Arc<Context>, name: String) -> Self {
        Self { context, name }
    }

    /// Returns the name of the item set that assigns the rows.
    pub(in crate::schedule) fn item_set(&self) -> String {
        format!("schedules:{}", self.name)
    }

    /// Returns the set's name in health reports.
    pub(in crate::schedule) fn label(&self) -> String {
        format!("schedules/{}", excerpt(&self.name))
    }

    /// Returns the names of the schedules that a member may be running.
    pub(super) async fn assigned(&self) -> Result<Vec<String>, BoxError> {
        let context = &self.context;
        let set = Keyspace::from(self.item_set());
        let Some(store) = context.backend.assignments.as_deref() else {
            return Ok(Vec::new());
        };
        let Some(stored) = context.load_document(store, &set, context.now()).await? else {
            return Ok(Vec::new());
        };
        let document = Document::decode(stored.epoch, &stored.document)?;
        let names = document
            .items()
            .into_iter()
            .flatten()
            .map(|(_, item)| self.schedule_name(ScheduleRow::name_in(item)))
            .collect();
        Ok(names)
    }

    /// Deletes the schedules that have been missing from `rows` for `keep`, and marks the other missing
    /// ones. A schedule that is still assigned, or that there is no time for, is left for a later call.
    ///
    /// Returns how long the next call can wait if the rows don't change.
    pub(in crate::schedule) async fn prune(
        &self,
        rows: &[ScheduleRow],
        keep: Duration,
    ) -> Result<Duration, BoxError> {
        let mut missing = self.listings().await?;
        let mut returned = Vec::new();
        for row in rows {
            let name = self.schedule_name(&row.name);
            let removed_at = missing.remove(&name).flatten();
            if removed_at.is_some() {
                returned.push(name);
            }
        }
        if !returned.is_empty() {
            self.set_listings(&returned, Listing::default()).await?;
            info!(set = %self.name, "restored {} of rows that came back", schedule_count(returned.len()));
        }
        if missing.is_empty() {
            return Ok(CATALOG_INTERVAL);
        }

        let store = required_stores(&self.context)?.checkpoints;
        let reading = Reading::read(&self.context, store).await?;
        let now = reading.now();
        let mut wait = CATALOG_INTERVAL;
        if !keep.is_zero() {
            let deletions = missing.values().flatten().map(|at| later(*at, keep));
            if let Some(next) = deletions.filter(|at| *at > now).min() {
                wait = wait.min(next.duration_since(now).unsigned_abs());
            }
            missing.retain(|_, removed_at| removed_at.is_none_or(|at| later(at, keep) <= now));
        }
        if missing.is_empty() {
            return Ok(wait);
        }
        let candidates = missing.len();
        for name in self.assigned().await? {
            missing.remove(&name);
        }
        let not_in_set = self.remove(missing, keep, &reading).await?;
        Ok(if not_in_set == candidates { wait } else { Duration::ZERO })
    }

    /// Returns the catalog's schedules that have the set's prefix, and when each was marked as removed.
    async fn listings(&self) -> Result<BTreeMap<String, Option<Timestamp>>, ScheduleError> {
        let prefix = self.schedule_name("");
        let store = required_stores(&self.context)?.checkpoints;
        let catalog =
            Table::<Listing>::read(store, &self.context.group).await.map_err(store_error)?;
        Ok(catalog
            .rows
            .into_iter()
            .filter(|(name, _)| name.starts_with(&prefix))
            .map(|(name, listing)| (name, listing.removed_at()))
            .collect())
    }

    /// Returns how many of the schedules turned out not to belong to the set.
    async fn remove(
        &self,
        schedules: BTreeMap<String, Option<Timestamp>>,
        keep: Duration,
        reading: &Reading,
    ) -> Result<usize, ScheduleError> {
        let started = Instant::now();
        let results: Vec<_> = stream::iter(schedules)
            .take_while(|_| ready(started.elapsed() < REMOVAL_TIME))
            .map(|(name, removed_at)| async move {
                let is_kept = removed_at.is_none() && !keep.is_zero();
                let removal = self.remove_one(&name, is_kept, reading).await?;
                Ok::<_, ScheduleError>((name, removal))
            })
            .buffered(CONCURRENT_READS)
            .collect()
            .await;

        let names_with = |wanted: &[Removal]| -> Vec<String> {
            results
                .iter()
                .flatten()
                .filter(|(_, removal)| wanted.contains(removal))
                .map(|(name, _)| name.clone())
                .collect()
        };
        let kept = names_with(&[Removal::Kept]);
        let paused = names_with(&[Removal::DeletedWhilePaused]);
        let mut deleted = names_with(&[Removal::Deleted, Removal::DeletedWhilePaused]);
        self.log_deletion(deleted.len(), &paused);
        deleted.extend(names_with(&[Removal::AlreadyGone]));
        self.unlist(deleted.into_iter().collect()).await?;
        if !kept.is_empty() {
            self.set_listings(&kept, Listing::removed(reading.now())).await?;
            let schedules = schedule_count(kept.len());
            info!(set = %self.name, "keeping {schedules} of removed rows for {keep:?}");
        }
        let not_in_set = names_with(&[Removal::NotInSet]).len();
        results.into_iter().try_for_each(|result| result.map(drop))?;
        Ok(not_in_set)
    }

    async fn remove_one(
        &self,
        name: &str,
        is_kept: bool,
        reading: &Reading,
    ) -> Result<Removal, ScheduleError> {
        let schedule = ScheduleControl::new(self.context.clone(), name.to_owned());
        let (record, fence) = match schedule.read().await {
            Err(ScheduleError::NotFound { .. }) if is_kept => return Ok(Removal::Kept),
            Err(ScheduleError::NotFound { .. }) => return Ok(Removal::AlreadyGone),
            stored => stored?,
        };
        if !record.ledger.in_set {
            return Ok(Removal::NotInSet);
        }
        if is_kept {
            return Ok(Removal::Kept);
        }
        if schedule.leader().await?.is_some() || !schedule.clear_record(fence).await? {
            return Ok(Removal::Skipped);
        }
        let requests = record.ledger.requests.merge(reading.view(name).requests);
        Ok(if requests.is_paused() { Removal::DeletedWhilePaused } else { Removal::Deleted })
    }

    fn log_deletion(&self, count: usize, paused: &[String]) {
        if count > 0 {
            info!(set = %self.name, "deleted {} of removed rows", schedule_count(count));
        }
        if !paused.is_empty() {
            warn!(
                set = %self.name,
                paused = %excerpt(&paused.join(", ")),
                "deleted {}, of which {} had been paused; a row that comes back will run again, \
                 so set or raise keep_removed if rows can disappear temporarily",
                schedule_count(count),
                paused.len()
            );
        }
    }

    async fn unlist(&self, names: BTreeSet<String>) -> Result<(), ScheduleError> {
        if names.is_empty() {
            return Ok(());
        }
        // The catalog comes last, so that an interrupted removal is repeated.
        let tables = self.tables();
        tables.edit::<Requests, _>(|rows| rows.retain(|name, _| !names.contains(name))).await?;
        tables.edit::<Listing, _>(|rows| rows.retain(|name, _| !names.contains(name))).await
    }

    async fn set_listings(&self, names: &[String], new: Listing) -> Result<(), ScheduleError> {
        let replace = |rows: &mut BTreeMap<String, Listing>| {
            for name in names {
                if let Some(listing) = rows.get_mut(name) {
                    *listing = new;
                }
            }
        };
        self.tables().edit(replace).await
    }

    fn tables(&self) -> ScheduleControl {
        ScheduleControl::new(self.context.clone(), self.name.clone())
    }

    fn schedule_name(&self, row: &str) -> String {
        format!("{}/{row}", self.name)
    }
}

fn schedule_count(schedules: usize) -> String {
    let plural = if schedules == 1 { "" } else { "s" };
    format!("{schedules} schedule{plural}")
}
