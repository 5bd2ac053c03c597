//! The durable log, from the readers' side (U9 to U16).

mod batch;
mod cursor;
mod feed;
mod position;
mod read_state;
mod reads;
mod statements;

use std::sync::Arc;
use std::time::Duration;

use coordinator_backend_kit::{Mutex, NotificationWaiter};
use coordinator_core::{Start, Topic};
use tokio::runtime::Handle;
use tokio_postgres::Row;
use uuid::Uuid;

use crate::config::Cursors;
use crate::connections::Connections;
use crate::error::ConnectError;
use crate::notifier::NotificationKind;
use crate::pool::Pool;
use crate::store_error::{StoreError, milliseconds, unsigned};
use cursor::LogIdentity;
pub(super) use feed::LogFeed;
use position::{LogPosition, LogTopics};
pub(super) use read_state::ReadState;
use reads::ReadCache;

/// The subject of the notification that the first process stores messages.
pub(super) fn first_use_subject() -> String {
    Uuid::nil().simple().to_string()
}

/// Whether anybody stores messages. Programs of an older version record this only some time after
/// their first message.
macro_rules! is_used {
    () => {
        "exists (select from {schema}.log_kept) or exists (select from {schema}.log)"
    };
}
const IS_USED: &str = concat!("select ", is_used!());
/// The same, with the current head of the log.
pub(super) const LOG_HEAD: &str = concat!(
    "select ",
    is_used!(),
    ", pg_catalog.pg_current_snapshot()::text, {schema}.wall(), {schema}.log_identity()"
);
const IS_AHEAD: &str = "select {schema}.log_is_ahead()";

/// The log, read through the pool.
#[derive(Debug)]
pub(super) struct Log {
    pool: Arc<Pool>,
    cursors: Cursors,
    reads: Mutex<ReadCache>,
    /// Runs the reads, which subscribers on other runtimes share.
    runtime: Handle,
}

impl Log {
    pub(super) fn new(pool: Arc<Pool>, cursors: Cursors, runtime: Handle) -> Self {
        Self {
            pool,
            cursors,
            reads: Mutex::default(),
            runtime,
        }
    }

    /// Returns the state in which a subscription starts.
    pub(super) async fn start_state(
        &self,
        topics: &[Topic],
        start: &Start,
    ) -> Result<ReadState, StoreError> {
        let log_topics = LogTopics::new(topics);
        let (position, identity, at) = match start {
            Start::Now => return self.head(topics).await,
            Start::Oldest => (LogPosition::oldest(self.cursors, &log_topics), None, 0),
            Start::After(cursor) => {
                let parsed = cursor::read(cursor, self.cursors, &log_topics);
                let parsed = parsed.map_err(StoreError::rejected)?;
                (parsed.position, Some(parsed.identity), parsed.at)
            }
        };
        Ok(ReadState {
            log_topics,
            position,
            identity,
            at,
            already_committed: None,
        })
    }
}

/// The start state after everything that is committed now, from a row of [`LOG_HEAD`].
pub(super) fn state_from_row(topics: &[Topic], row: &Row) -> ReadState {
    ReadState::after_snapshot(topics, row.get(1), row.get(2), LogIdentity::of(row.get(3)))
}

/// Waits until anybody stores messages. The store is asked only after one of the notifications.
pub(super) async fn until_used(
    connections: &Arc<Connections>,
    mut notifications: Vec<NotificationWaiter>,
) {
    loop {
        LogFeed::any_notified(&mut notifications).await;
        // In a task, so that the answer is read even while nobody polls the feed.
        let (runtime, connections) = (&connections.runtime, connections.clone());
        let asked = runtime.spawn(async move { connections.call_row(IS_USED, &[]).await });
        // Assumes a log after an error: reading it in vain loses nothing.
        if !matches!(asked.await, Ok(Ok(row)) if !row.get::<_, bool>(0)) {
            return;
        }
    }
}

/// Refuses a log that was restored from a dump: its rows would stay invisible until this server's
/// transaction ids have reached theirs (U15).
pub(super) async fn refuse_restored(connections: &Connections) -> Result<(), ConnectError> {
    let asked = connections.call(IS_AHEAD, &[]).await;
    let rows = asked.map_err(|error| ConnectError::Failed {
        doing: "look at the log of messages",
        source: error.into(),
    })?;
    if rows.first().is_some_and(|row| row.get(0)) {
        return Err(ConnectError::RestoredLog {
            schema: connections.schema.as_str().to_owned(),
        });
    }
    Ok(())
}

/// Records that messages are stored, without waiting for the janitor to do so: from now on,
/// messages published from SQL are stored as well (U21). Warns if other processes have configured
/// another retention. Without `cleanup`, only an explicit retention is recorded (U14).
pub(super) async fn record_use(connections: &Connections) -> Result<(), ConnectError> {
    let is_explicit = connections.config.has_explicit_retention();
    if !connections.config.cleanup && !is_explicit {
        return Ok(());
    }
    let retention = milliseconds(connections.config.retention);
    let uses_counter = connections.config.cursors == Cursors::Counter;
    let note = format!(
        "with noted as (
            insert into {{schema}}.log_kept (retention, counted) values ($1, $2) on conflict do nothing returning 1
        ) select null::bigint, pg_catalog.pg_notify({{schema}}.channel(), '{}')::text from noted
        union all select k.retention, null from {{schema}}.log_kept as k where k.retention <> $1",
        NotificationKind::Log.payload(&first_use_subject())
    );
    let noted = connections.call(&note, &[&retention, &uses_counter]).await;
    let rows = noted.map_err(|error| ConnectError::Failed {
        doing: "note how messages are kept",
        source: error.into(),
    })?;
    let recorded = rows.first().and_then(|row| row.get::<_, Option<i64>>(0));
    // The default yields to a longer recorded retention, so that is no conflict.
    if let Some(theirs) = recorded.filter(|theirs| is_explicit || *theirs < retention) {
        tracing::warn!(
            ours = ?connections.config.retention,
            theirs = ?Duration::from_millis(unsigned(theirs)),
            "the messages of the durable bus were last kept for another time: while processes differ, the shorter `retention` counts"
        );
    }
    Ok(())
}
