//! What `coordinator cron` needs to pass a job's state on when an edit renames it (J7).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use coordinator_core::ErrorKind;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use jiff::Timestamp;

use super::{
    CONCURRENT_READS, Context, Listing, Origin, Reading, Record, Requests, SHARD, ScheduleControl,
    ScheduleError, ScheduleReport, Table, required_stores, stamp, store_error,
};
use crate::runtime::backend_call::call_within;
use crate::schedule::poller::{View, request_timeout};
use crate::schedule::removal::clear_record;
use crate::schedule::report::ScheduleStatus;

type Result<T> = std::result::Result<T, ScheduleError>;

/// The stored state of a group's crontab jobs. Every request has a timeout.
#[derive(Debug, Clone)]
pub struct Crontabs(pub(crate) Arc<Context>);

impl Crontabs {
    /// Returns the names of all schedules, and the origins of those that have one.
    pub async fn read(&self) -> Result<(BTreeSet<String>, BTreeMap<String, Origin>)> {
        let store = required_stores(&self.0)?.checkpoints;
        let group = &self.0.group;
        self.within_timeout(async {
            let listed = Table::<Listing>::read(store, group).await;
            let origins = Table::read(store, group).await.map_err(store_error)?;
            let names = listed.map_err(store_error)?.rows.into_keys().collect();
            Ok((names, origins.rows))
        })
        .await
    }

    /// Returns the origins alone.
    pub async fn origins(&self) -> Result<BTreeMap<String, Origin>> {
        let store = required_stores(&self.0)?.checkpoints;
        let read = async { Table::read(store, &self.0.group).await.map_err(store_error) };
        Ok(self.within_timeout(read).await?.rows)
    }

    /// Edits the origins. Only the change to each row is atomic, and `change` may be repeated.
    pub async fn edit<T>(&self, change: impl Fn(&mut BTreeMap<String, Origin>) -> T) -> Result<T> {
        self.within_timeout(self.control("").edit(change)).await
    }

    /// Returns the reports of those schedules that a member has started. None is marked as retired.
    pub async fn reports(&self, names: Vec<String>) -> Result<BTreeMap<String, ScheduleReport>> {
        if names.is_empty() {
            return Ok(BTreeMap::new());
        }
        let reading = &self.reading().await?;
        let reports: Vec<_> = stream::iter(names)
            .map(|name| async move {
                let control = self.control(&name);
                let view = reading.view(&name);
                let read = async { control.report_with(control.leader().await?, &view).await };
                match self.within_timeout(read).await {
                    Err(ScheduleError::NotFound { .. }) => Ok(None),
                    report => report.map(|report| Some((name, report))),
                }
            })
            .buffered(CONCURRENT_READS)
            .try_collect()
            .await?;
        Ok(reports.into_iter().flatten().collect())
    }

    /// Reads the store's clock.
    pub async fn now(&self) -> Result<Timestamp> {
        Ok(self.within_timeout(self.control("").view()).await?.now)
    }

    /// Returns the paused schedules, including those that no member has started.
    pub async fn paused(&self) -> Result<BTreeSet<String>> {
        let mut rows = self.reading().await?.requests;
        rows.retain(|_, row| row.is_paused());
        Ok(rows.into_keys().collect())
    }

    /// Takes pairs of a job and its paused predecessor. Pauses each job, unless an operator has
    /// resumed it since the predecessor was paused.
    pub async fn inherit_pauses(&self, pairs: &[(String, String)]) -> Result<()> {
        let now = self.now().await?;
        let control = self.control("");
        self.within_timeout(control.edit::<Requests, _>(|rows| {
            for (name, predecessor) in pairs {
                let paused_at = rows.get(predecessor).and_then(|row| row.pause);
                let requests = rows.entry(name.clone()).or_default();
                if !requests.is_paused() && requests.resume <= paused_at {
                    requests.pause = Some(stamp(requests.resume, now));
                }
            }
        }))
        .await
    }

    /// Deletes everything that is stored about these jobs, except for those that are in use or whose
    /// origins have changed. Applies `relink` to the remaining origins, and returns how many jobs
    /// are gone. An origin outlasts its record and listing, so a later call can finish the work.
    pub async fn purge(
        &self,
        jobs: BTreeMap<String, Origin>,
        relink: impl Fn(&mut BTreeMap<String, Origin>),
    ) -> Result<usize> {
        let reading = &self.reading().await?;
        let tables = self.control("");

        let deletions: Vec<_> = stream::iter(jobs)
            .map(|(name, origin)| async move {
                let delete = self.delete_record(&name, origin.retired, reading.view(&name));
                Result::Ok(self.within_timeout(delete).await?.then_some((name, origin)))
            })
            .buffered(CONCURRENT_READS)
            .try_collect()
            .await?;
        let mut purged: BTreeMap<_, _> = deletions.into_iter().flatten().collect();

        let unlist =
            tables.edit::<Listing, _>(|rows| rows.retain(|name, _| !purged.contains_key(name)));
        self.within_timeout(unlist).await?;

        let restored: BTreeSet<_> = self
            .edit(|rows| {
                rows.retain(|name, row| purged.get(name) != Some(row));
                relink(rows);
                purged.keys().filter(|name| rows.contains_key(*name)).cloned().collect()
            })
            .await?;
        let relist = tables.edit(|rows| {
            for name in &restored {
                rows.insert(name.clone(), Listing::default());
            }
        });
        self.within_timeout(relist).await?;

        purged.retain(|name, _| !restored.contains(name));
        let clear =
            tables.edit::<Requests, _>(|rows| rows.retain(|name, _| !purged.contains_key(name)));
        self.within_timeout(clear).await?;
        Ok(purged.len())
    }

    /// Returns `false` if the schedule is in use. A program other than `cron` may have taken it over.
    async fn delete_record(
        &self,
        name: &str,
        retired: Option<Timestamp>,
        view: View,
    ) -> Result<bool> {
        let store = required_stores(&self.0)?.checkpoints;
        let group = &self.0.group;
        let control = self.control(name);
        let keyspace = control.keyspace();
        let Some(stored) = store.peek(group, &keyspace, SHARD).await.map_err(store_error)? else {
            return Ok(true);
        };
        let is_unused = stored.position.as_ref().is_none_or(|position| {
            Record::decode(position).is_ok_and(|record| {
                let mut report = ScheduleReport::new(name, record, None, &view);
                report.mark_retired(retired);
                report.spread
                    && matches!(report.status, ScheduleStatus::Retired | ScheduleStatus::Overdue)
            })
        });
        if !is_unused || control.leader().await?.is_some() {
            return Ok(false);
        }

        // Either request fails if a new leader has loaded the record in the meantime.
        let is_gone = match store.delete(group, &keyspace, SHARD, stored.fence).await {
            Err(error) if error.kind() == ErrorKind::Rejected => {
                clear_record(store, group, &keyspace, stored.fence).await
            }
            deleted => deleted,
        };
        is_gone.map_err(store_error)
    }

    async fn reading(&self) -> Result<Reading> {
        let store = required_stores(&self.0)?.checkpoints;
        let read = async { Reading::read(&self.0, store).await.map_err(store_error) };
        self.within_timeout(read).await
    }

    fn control(&self, name: &str) -> ScheduleControl {
        ScheduleControl::new(self.0.clone(), name.to_owned())
    }

    async fn within_timeout<T>(&self, request: impl Future<Output = Result<T>>) -> Result<T> {
        call_within(request_timeout(&self.0), Box::pin(request)).await.map_err(store_error)?
    }
}
