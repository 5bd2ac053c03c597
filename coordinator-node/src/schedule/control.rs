//! The operator's API for inspecting and controlling schedules.

pub(super) mod crontabs;
pub(super) mod sets;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use coordinator_backend_kit::__private::Precompiled;
use coordinator_core::__private::excerpt;
use coordinator_core::{
    BoxError, CheckpointStore, FencingToken, Holder, Key, Keyspace, LockBackend, MemberId,
    with_causes,
};
use futures_util::{StreamExt, TryStreamExt, stream};
use jiff::Timestamp;

use self::sets::StoredSet;
use super::catalog::{Listing, Origin, Requests, Row, Table, crontab_versions};
use super::outcome::RunOutcome;
use super::plan::later;
use super::poller::{Reading, View};
use super::record::{PREFIX, Record, SHARD};
use super::removal::{clear_record, make_room};
use super::report::{ScheduleReport, is_abandoned};
use crate::node::operator::Operator;
use crate::runtime::context::Context;
use crate::runtime::portable::{portable, sleep};

const CONCURRENT_READS: usize = 8;
const CONFIRM_INTERVAL: Duration = Duration::from_millis(500);
const MILLISECOND: Duration = Duration::from_millis(1);
/// How long a removal stays in the table of requests, so that running members notice it.
const REMOVAL_RETENTION: Duration = Duration::from_hours(1);
const SUCCESSOR_RETENTION: Duration = Duration::from_hours(30 * 24);

/// Why a schedule couldn't be inspected or controlled.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ScheduleError {
    /// The group has no schedule with this name.
    #[error("schedule `{name}` does not exist; check its name and group")]
    NotFound {
        /// The schedule's name.
        name: String,
    },
    /// The schedule can't be removed because it has a leader.
    #[error(
        "cannot remove schedule `{name}` while {leader} is its leader; stop it on every member first"
    )]
    InUse {
        /// The schedule's name.
        name: String,
        /// The schedule's leader.
        leader: MemberId,
    },
    /// The schedule's latest leader is too old to handle requests.
    #[error(
        "schedule `{name}` was last run by Coordinator 0.1.1, which ignores this request; upgrade its members first"
    )]
    OlderVersion {
        /// The schedule's name.
        name: String,
    },
    /// A request to the store failed. A change may or may not have taken effect.
    #[error("{}", with_causes(&**.0))]
    Store(BoxError),
}

/// Deletes a removed job's origin. One that names a successor stays for a while, because a member
/// that was cut off must still find out that the job was replaced (J7).
fn forget_origin(rows: &mut BTreeMap<String, Origin>, name: &str, now: Timestamp) {
    if let Some(row) = rows.get_mut(name) {
        row.is_removed = true;
    }
    rows.retain(|_, row| {
        let is_recent = row.retired.is_some_and(|at| now < later(at, SUCCESSOR_RETENTION));
        let was_recently_replaced = row.successor.is_some() && is_recent;
        !row.is_removed || was_recently_replaced
    });
}

/// Marks the retired jobs. A job that a live member has keeps its alerts, whatever its origin says,
/// because that member may have an unrelated crontab (J7).
async fn mark_retired(
    context: &Context,
    reports: &mut [ScheduleReport],
    origins: &BTreeMap<String, Origin>,
) -> Result<(), ScheduleError> {
    let live_versions = match &context.backend.members {
        Some(members) if origins.values().any(|origin| origin.retired.is_some()) => {
            let snapshot = members.snapshot(&context.group).await.map_err(store_error)?;
            crontab_versions(snapshot.live())
        }
        Some(_) | None => BTreeSet::new(),
    };
    for report in reports {
        let origin = origins.get(&report.state.name);
        report.set_line(origin);
        let unused = origin.filter(|origin| !origin.is_in(&live_versions));
        report.mark_retired(unused.and_then(|origin| origin.retired));
    }
    Ok(())
}

fn store_error(error: impl Into<BoxError>) -> ScheduleError {
    ScheduleError::Store(error.into())
}

impl Operator {
    /// Returns a handle for inspecting and controlling a schedule. Requires the `schedule` feature.
    pub fn schedule(&self, name: impl Into<String>) -> ScheduleControl {
        ScheduleControl::new(self.context().clone(), name.into())
    }

    /// Returns a report for each of the group's schedules, sorted by name. A schedule is listed until
    /// it is [removed](ScheduleControl::remove). This makes one request per schedule.
    pub async fn schedules(&self) -> Result<Vec<ScheduleReport>, ScheduleError> {
        portable(self.report_all()).await
    }

    fn report_all(&self) -> Precompiled<'_, Result<Vec<ScheduleReport>, ScheduleError>> {
        Precompiled::new(async move {
            let context = self.context();
            let group = self.group();
            let Stores { checkpoints: store, locks } = required_stores(context)?;
            let prefix = Key::scoped(group, "election", PREFIX);
            let mut leaders = BTreeMap::new();
            for (key, holder) in locks.holders(&prefix).await.map_err(store_error)? {
                if let Some(name) = key.as_str().strip_prefix(prefix.as_str()) {
                    leaders.insert(name.to_owned(), holder);
                }
            }

            let catalog = Table::<Listing>::read(store, group).await.map_err(store_error)?.rows;
            let mut names: BTreeSet<_> = catalog.keys().cloned().collect();
            // Members running 0.1.1 don't add their schedules to the catalog.
            names.extend(leaders.keys().cloned());
            for entry in self.history().await.map_err(store_error)? {
                if let Some(name) = entry.name.strip_prefix(PREFIX) {
                    names.insert(name.to_owned());
                }
            }

            let reading = Reading::read(context, store).await.map_err(store_error)?;
            let reports: Vec<_> = stream::iter(names)
                .map(|name| {
                    let leader = leaders.remove(&name);
                    let view = reading.view(&name);
                    async move {
                        match self.schedule(name).report_with(leader, &view).await {
                            Err(ScheduleError::NotFound { .. }) => Ok(None),
                            report => report.map(Some),
                        }
                    }
                })
                .buffered(CONCURRENT_READS)
                .try_collect()
                .await?;
            let mut reports: Vec<_> = reports.into_iter().flatten().collect();

            for report in reports.iter_mut().filter(|report| report.in_set) {
                report.mark_removed(catalog.get(&report.state.name).copied());
            }
            // Only spread schedules can come from a crontab.
            if reports.iter().any(|report| report.spread) {
                let origins = Table::<Origin>::read(store, group).await.map_err(store_error)?.rows;
                mark_retired(context, &mut reports, &origins).await?;
            }
            Ok(reports)
        })
    }
}

/// A handle to a schedule, created by [`Operator::schedule`].
///
/// Requests are saved in the store, so they survive restarts. Members apply them within 2 s, or
/// after the current run ends.
///
/// ```
/// use coordinator_node::{Node, WorkResult};
///
/// async fn pause_backups(url: &str) -> WorkResult {
///     let operator = Node::builder("billing").url(url).operator().await?;
///     let backup = operator.schedule("backup");
///     backup.pause().await?;
///     println!("last success: {:?}", backup.report().await?.last_success);
///     Ok(())
/// }
/// ```
#[derive(Debug, Clone)]
pub struct ScheduleControl {
    context: Arc<Context>,
    name: String,
}

impl ScheduleControl {
    pub(crate) fn new(context: Arc<Context>, name: String) -> Self {
        Self { context, name }
    }

    /// Returns the schedule's status and recent runs.
    pub async fn report(&self) -> Result<ScheduleReport, ScheduleError> {
        portable(self.read_report()).await
    }

    fn read_report(&self) -> Precompiled<'_, Result<ScheduleReport, ScheduleError>> {
        Precompiled::new(async move {
            let leader = self.leader().await?;
            let view = self.view().await?;
            let mut report = self.report_with(leader, &view).await?;
            if report.in_set {
                report.mark_removed(self.row().await?);
            } else if report.spread {
                let origin = self.origin().await?.map(|origin| (self.name.clone(), origin));
                let origins = origin.into_iter().collect();
                mark_retired(&self.context, std::slice::from_mut(&mut report), &origins).await?;
            }
            Ok(report)
        })
    }

    /// Returns whether a [`ScheduleSet`](crate::ScheduleSet) listed this schedule's row at its latest
    /// refresh, and found it valid. Remove such a schedule by deleting its row.
    pub async fn is_listed(&self) -> Result<bool, ScheduleError> {
        let Some((set, _)) = self.name.split_once('/') else {
            return Ok(false);
        };
        let set = StoredSet::new(self.context.clone(), set.to_owned());
        let assigned =
            portable(Precompiled::new(set.assigned())).await.map_err(ScheduleError::Store)?;
        Ok(assigned.contains(&self.name))
    }

    /// Queues a manual run, even if the schedule is paused, and returns its
    /// [`due`](crate::ScheduledRun::due) time. The run never overlaps another one. It replaces any
    /// manual run that hasn't started yet.
    pub async fn run_now(&self) -> Result<Timestamp, ScheduleError> {
        self.request(|requests, now| {
            let mut due = stamp(requests.run, now);
            if due.subsec_nanosecond() == 0 {
                // Whole seconds are reserved for scheduled runs.
                due = later(due, MILLISECOND);
            }
            *requests.run.insert(due)
        })
        .await
    }

    /// Stops the attempt in progress as its [timeout](crate::Schedule::timeout) would, and returns
    /// its due time, or `None` if there is none. It is recorded as interrupted, and isn't retried.
    pub async fn cancel(&self) -> Result<Option<Timestamp>, ScheduleError> {
        let last = self.report().await?.runs.pop();
        let Some(run) = last.filter(|run| run.outcome == RunOutcome::Running) else {
            return Ok(None);
        };
        self.request(|requests, _| requests.cancel = run.began).await?;
        Ok(Some(run.due))
    }

    /// Skips all due times and retries until [`Self::resume`] is called. A run in progress continues.
    pub async fn pause(&self) -> Result<(), ScheduleError> {
        let pause = |requests: &mut Requests, now| {
            let was_paused = requests.is_paused();
            if !was_paused {
                requests.pause = Some(stamp(requests.resume, now));
            }
            was_paused
        };
        if self.request(pause).await? {
            // That wrote nothing, so a resume with an unknown outcome could still land.
            portable(settle(&self.context, std::slice::from_ref(&self.name))).await?;
            self.request(pause).await?;
        }
        Ok(())
    }

    /// Resumes a paused schedule at its next due time.
    pub async fn resume(&self) -> Result<(), ScheduleError> {
        self.request(|requests, now| {
            // Write this even if there is no pause, since a member may remember one that was lost.
            requests.resume = Some(stamp(requests.pause.max(requests.resume), now));
        })
        .await
    }

    /// Restarts the schedule from the current time, dropping missed runs and pending retries but
    /// keeping the history. A run that started early because of a wrong clock will run again when
    /// it is due.
    pub async fn reset(&self) -> Result<(), ScheduleError> {
        self.request(|requests, now| requests.reset = Some(stamp(requests.reset, now))).await
    }

    /// Deletes the schedule and its history. Stop the schedule on every member first: this fails
    /// while there is a leader, and any member that still runs the schedule restores it.
    ///
    /// To remove a schedule that belongs to a set, delete its row instead. See [`Self::is_listed`].
    pub async fn remove(&self) -> Result<(), ScheduleError> {
        portable(self.clear()).await
    }

    fn clear(&self) -> Precompiled<'_, Result<(), ScheduleError>> {
        Precompiled::new(async move {
            loop {
                let (_, fence) = self.read().await?;
                if let Some(Holder { owner: leader, unconfirmed, .. }) = self.leader().await? {
                    if unconfirmed {
                        // The lease is renewed or expires within one TTL (Y8).
                        sleep(CONFIRM_INTERVAL).await;
                        continue;
                    }
                    return Err(ScheduleError::InUse { name: self.name.clone(), leader });
                }
                if self.clear_record(fence).await? {
                    break;
                }
            }

            self.edit::<Listing, _>(|rows| rows.remove(&self.name)).await?;
            let now = self.view().await?.now;
            self.edit::<Origin, _>(|rows| forget_origin(rows, &self.name, now)).await?;
            self.edit::<Requests, _>(|rows| {
                let removal = |remove| Requests { remove, ..Requests::default() };
                rows.retain(|_, row| {
                    let is_recent = row.remove.is_some_and(|at| now < later(at, REMOVAL_RETENTION));
                    let has_other_requests = *row != removal(row.remove);
                    is_recent || has_other_requests
                });
                rows.insert(self.name.clone(), removal(Some(now)));
            })
            .await
        })
    }

    /// Returns `false` if a new leader has loaded the record since it had this fence.
    async fn clear_record(&self, fence: FencingToken) -> Result<bool, ScheduleError> {
        let store = required_stores(&self.context)?.checkpoints;
        clear_record(store, &self.context.group, &self.keyspace(), fence).await.map_err(store_error)
    }

    fn report_with<'f>(
        &'f self,
        mut leader: Option<Holder>,
        view: &'f View,
    ) -> Precompiled<'f, Result<ScheduleReport, ScheduleError>> {
        Precompiled::new(async move {
            let (mut record, _) = self.read().await?;
            // The lease and the record aren't read atomically. An attempt was only abandoned if it is
            // in progress both before and after we see that its term has ended.
            while is_abandoned(&record, leader.as_ref()) {
                leader = self.leader().await?;
                let (latest, _) = self.read().await?;
                let before = std::mem::replace(&mut record, latest);
                if before == record {
                    break;
                }
            }
            Ok(ScheduleReport::new(&self.name, record, leader, view))
        })
    }

    async fn request<T>(
        &self,
        change: impl Fn(&mut Requests, Timestamp) -> T,
    ) -> Result<T, ScheduleError> {
        let (record, _) = portable(self.read()).await?;
        if record.is_legacy() {
            return Err(ScheduleError::OlderVersion { name: self.name.clone() });
        }
        let now = portable(self.view()).await?.now;
        portable(self.edit::<Requests, _>(|rows| {
            let requests = rows.entry(self.name.clone()).or_default();
            *requests = requests.merge(record.ledger.requests);
            change(requests, now)
        }))
        .await
    }

    /// Applies `change` to a table, making room for it if necessary.
    async fn edit<R: Row, T>(
        &self,
        change: impl Fn(&mut BTreeMap<String, R>) -> T,
    ) -> Result<T, ScheduleError> {
        let context = &self.context;
        let store = required_stores(context)?.checkpoints;
        loop {
            let error = match Table::edit(context, store, &change).await {
                Ok(result) => return Ok(result),
                Err(error) => error,
            };
            let making_room = Precompiled::new(make_room(context, store, &error, Some(&self.name)));
            if !making_room.await.map_err(store_error)? {
                return Err(store_error(error));
            }
        }
    }

    /// Returns the record and its fence.
    fn read(&self) -> Precompiled<'_, Result<(Record, FencingToken), ScheduleError>> {
        Precompiled::new(async move {
            let store = required_stores(&self.context)?.checkpoints;
            let stored = store
                .peek(&self.context.group, &self.keyspace(), SHARD)
                .await
                .map_err(store_error)?;
            stored
                .and_then(|stored| Some((Record::decode(&stored.position?).ok()?, stored.fence)))
                .ok_or_else(|| ScheduleError::NotFound { name: excerpt(&self.name).into_owned() })
        })
    }

    async fn origin(&self) -> Result<Option<Origin>, ScheduleError> {
        self.row().await
    }

    /// Returns this schedule's row in a table.
    async fn row<R: Row>(&self) -> Result<Option<R>, ScheduleError> {
        let store = required_stores(&self.context)?.checkpoints;
        Table::read_row(store, &self.context.group, &self.name).await.map_err(store_error)
    }

    async fn leader(&self) -> Result<Option<Holder>, ScheduleError> {
        let key = Key::scoped(&self.context.group, "election", self.keyspace().as_str());
        let locks = required_stores(&self.context)?.locks;
        locks.holder(&key).await.map_err(store_error)
    }

    fn view(&self) -> Precompiled<'_, Result<View, ScheduleError>> {
        Precompiled::new(async move {
            let store = required_stores(&self.context)?.checkpoints;
            let reading = Reading::read(&self.context, store).await.map_err(store_error)?;
            Ok(reading.view(&self.name))
        })
    }

    fn keyspace(&self) -> Keyspace {
        format!("{PREFIX}{}", self.name).into()
    }
}

struct Stores<'a> {
    checkpoints: &'a dyn CheckpointStore,
    locks: &'a dyn LockBackend,
}

/// Returns the stores that schedules need, or an error if the backend lacks either one.
fn required_stores(context: &Context) -> Result<Stores<'_>, ScheduleError> {
    let backend = &context.backend;
    match (backend.checkpoints.as_deref(), backend.locks.as_deref()) {
        (Some(checkpoints), Some(locks)) => Ok(Stores { checkpoints, locks }),
        _ => Err(store_error("schedules need a backend with locks and checkpoints")),
    }
}

/// Ensures that each earlier request for these schedules has either landed or never will.
pub async fn settle_requests(operator: &Operator, names: &[String]) -> Result<(), ScheduleError> {
    portable(settle(operator.context(), names)).await
}

fn settle<'f>(
    context: &'f Context,
    names: &'f [String],
) -> Precompiled<'f, Result<(), ScheduleError>> {
    Precompiled::new(async move {
        let store = required_stores(context)?.checkpoints;
        Table::<Requests>::settle(store, &context.group, names).await.map_err(store_error)
    })
}

/// Returns the time for a request that supersedes `previous`, even if the clock was set back.
fn stamp(previous: Option<Timestamp>, now: Timestamp) -> Timestamp {
    previous.map_or(now, |previous| later(previous, MILLISECOND).max(now))
}
