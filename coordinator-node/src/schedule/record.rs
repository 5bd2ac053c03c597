//! The state of a schedule, as it is stored and as observers see it.

use coordinator_core::{
    Backend, CheckpointError, FencingToken, Group, Keyspace, MemberId, Position,
};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};

/// Precedes the name of a schedule in the names of its election and its keyspace.
pub(super) const PREFIX: &str = "schedule/";

/// The position of the checkpoint, as JSON. Later versions may only add optional fields.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Record {
    pub(super) cron: String,
    pub(super) time_zone: String,
    /// No due time up to this one may begin any more.
    pub(super) after: Timestamp,
    pub(super) next: Option<Timestamp>,
    pub(super) last: Option<RunRecord>,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct RunRecord {
    pub(super) due: Timestamp,
    pub(super) member: String,
    pub(super) token: u64,
    pub(super) began: Timestamp,
    pub(super) ended: Option<Timestamp>,
    pub(super) error: Option<String>,
}

/// A schedule as its last leader has recorded it.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ScheduleState {
    /// The name of the schedule. Its election is `schedule/NAME`.
    pub name: String,
    /// The cron expression.
    pub cron: String,
    /// The name of the time zone.
    pub time_zone: String,
    /// The first due time that has not begun. It may have passed, if nobody leads or a run lasts.
    pub next: Option<Timestamp>,
    /// The latest run.
    pub last: Option<LastRun>,
}

/// The latest run in a [`ScheduleState`]. Its times are by the clock of its member.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct LastRun {
    /// When it was due.
    pub due: Timestamp,
    /// The member that ran it.
    pub member: MemberId,
    /// The token of that member's term.
    pub token: FencingToken,
    /// When it began.
    pub began: Timestamp,
    /// When it ended. `None`: it still runs if the term of `token` lasts, and else was interrupted.
    pub ended: Option<Timestamp>,
    /// The beginning of its error, if it failed.
    pub error: Option<String>,
}

impl ScheduleState {
    /// Reads a schedule without joining its group. `None` if the backend has no such schedule.
    ///
    /// ```
    /// use coordinator_node::{Backend, BoxError, ScheduleState};
    ///
    /// async fn backup_error(backend: &Backend) -> Result<Option<String>, BoxError> {
    ///     let state = ScheduleState::read(backend, &"billing".into(), "backup").await?;
    ///     Ok(state.and_then(|state| state.last?.error))
    /// }
    /// ```
    pub async fn read(
        backend: &Backend,
        group: &Group,
        name: &str,
    ) -> Result<Option<Self>, CheckpointError> {
        let Some(store) = &backend.checkpoints else {
            return Ok(None);
        };
        let keyspace = format!("{PREFIX}{name}").into();
        let mut stored = store.list(group, &keyspace).await?.into_values();
        Ok(stored.find_map(|stored| Self::from_checkpoint(&keyspace, &stored.position?)))
    }

    /// Reads the state from a checkpoint. `None` if that is not the checkpoint of a schedule.
    pub fn from_checkpoint(keyspace: &Keyspace, position: &Position) -> Option<Self> {
        let name = keyspace.as_str().strip_prefix(PREFIX)?.to_owned();
        let record: Record = serde_json::from_str(position.as_str()).ok()?;
        Some(Self {
            name,
            cron: record.cron,
            time_zone: record.time_zone,
            next: record.next,
            last: record.last.map(|run| LastRun {
                due: run.due,
                member: run.member.into(),
                token: FencingToken::new(run.token),
                began: run.began,
                ended: run.ended,
                error: run.error,
            }),
        })
    }
}
