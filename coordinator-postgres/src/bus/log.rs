//! The read side of the durable log (U9 to U16).

mod backlog;
mod batch;
mod cursor;
mod feed;
mod poller;
mod position;
mod read_state;
mod reads;
mod stall;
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
pub(super) use backlog::has_unread;
use batch::{Floors, parse_xid};
use cursor::LogIdentity;
pub(super) use cursor::stored_at;
pub(super) use feed::LogFeed;
use poller::Poller;
use position::LogTopics;
pub(super) use read_state::ReadState;
use reads::ReadCache;
use stall::StallDetector;

/// Returns the notification subject that announces the log's first use.
pub(super) fn first_use_subject() -> String {
    Uuid::nil().simple().to_string()
}

/// A SQL condition that is true if the log is in use. It also looks for rows because older releases
/// can store messages before they write `log_kept`.
macro_rules! is_used {
    () => {
        "exists (select from {schema}.log_kept) or exists (select from {schema}.log)"
    };
}
const IS_USED: &str = concat!("select ", is_used!());
/// A SQL expression for the transaction ID after the newest message of some topics. `log_end` alone
/// stops at the oldest open transaction. The command also subscribes to the previous release's
/// schema, so this can't be a new function.
macro_rules! end_of {
    ($topics:literal) => {
        concat!(
            "greatest({schema}.log_end(",
            $topics,
            ")::text::bigint, (select max(newest.xid::text::bigint) + 1 from unnest(",
            $topics,
            ") as one (topic) cross join lateral (select log.xid from {schema}.log \
             where log.topic = one.topic order by log.xid desc limit 1) as newest))::text"
        )
    };
}
use end_of;
/// Like [`IS_USED`], but also returns the current head of the log for a list of topic IDs.
pub(super) const LOG_HEAD: &str = concat!(
    "select ",
    is_used!(),
    ", pg_catalog.pg_current_snapshot()::text, ",
    end_of!("$1::uuid[]"),
    ", {schema}.wall(), {schema}.log_identity()"
);
const IS_AHEAD: &str = "select {schema}.log_is_ahead()";

/// Reads the durable log through the connection pool.
#[derive(Debug)]
pub(super) struct Log {
    pool: Arc<Pool>,
    cursors: Cursors,
    reads: Mutex<ReadCache>,
    poller: Arc<Poller>,
    stall_detector: Mutex<StallDetector>,
    /// The runtime that runs all reads, because subscribers on different runtimes can share a read.
    runtime: Handle,
}

impl Log {
    pub(super) fn new(pool: Arc<Pool>, cursors: Cursors, runtime: Handle) -> Self {
        Self {
            pool,
            cursors,
            reads: Mutex::default(),
            poller: Arc::default(),
            stall_detector: Mutex::default(),
            runtime,
        }
    }

    /// Returns a subscription's initial state.
    pub(super) async fn start_state(
        &self,
        connections: &Connections,
        topics: &[Topic],
        start: &Start,
    ) -> Result<ReadState, StoreError> {
        match start {
            Start::Now => self.head(topics).await,
            Start::Oldest => self.oldest(connections, LogTopics::new(topics)).await,
            Start::After(cursor) => {
                let log_topics = LogTopics::new(topics);
                let parsed = cursor::read(cursor, self.cursors, &log_topics)
                    .map_err(StoreError::rejected)?;
                Ok(ReadState {
                    log_topics,
                    position: parsed.position,
                    identity: parsed.identity,
                    timestamp: parsed.timestamp,
                    already_committed: None,
                    known_floors: Floors::new(),
                })
            }
        }
    }
}

/// Converts a [`LOG_HEAD`] row into a state positioned after all committed messages.
pub(super) fn state_from_row(topics: &[Topic], row: &Row) -> ReadState {
    let identity = LogIdentity::of(row.get(4));
    ReadState::after_snapshot(topics, row.get(1), parse_xid(row.get(2)), row.get(3), identity)
}

/// Waits until the log is in use. Queries the store only after a notification.
pub(super) async fn until_used(
    connections: &Arc<Connections>,
    mut notifications: Vec<NotificationWaiter>,
) {
    loop {
        LogFeed::any_notified(&mut notifications).await;
        // Spawn the query, so that its response is consumed even if the feed isn't being polled.
        let query = connections.runtime.spawn({
            let connections = connections.clone();
            async move { connections.call_row(IS_USED, &[]).await }
        });
        // On error, assume that the log is in use. Reading an empty log is harmless.
        let is_used = match query.await {
            Ok(Ok(row)) => row.get(0),
            Ok(Err(_)) | Err(_) => true,
        };
        if is_used {
            return;
        }
    }
}

/// Rejects a log restored from a dump, whose rows would stay invisible until this server's
/// transaction IDs catch up (U15).
pub(super) async fn reject_restored(connections: &Connections) -> Result<(), ConnectError> {
    let rows = connections.call(IS_AHEAD, &[]).await.map_err(|error| ConnectError::Failed {
        doing: "check the message log",
        source: error.into(),
    })?;
    if rows.first().is_some_and(|row| row.get(0)) {
        return Err(ConnectError::RestoredLog { schema: connections.schema.as_str().to_owned() });
    }
    Ok(())
}

/// Marks the log as in use without waiting for the janitor's first run. From then on, messages
/// published from SQL are stored too (U21). Warns if the recorded retention differs from ours. With
/// `cleanup` off, only an explicit retention is recorded, and it never replaces a longer one (U14).
pub(super) async fn record_use(connections: &Connections) -> Result<(), ConnectError> {
    let is_explicit = connections.config.has_explicit_retention();
    if !connections.config.cleanup && !is_explicit {
        return Ok(());
    }
    let retention = milliseconds(connections.config.retention);
    let uses_counter = connections.config.cursors == Cursors::Counter;
    // Otherwise, the janitor records it.
    let raise = if connections.config.cleanup {
        ""
    } else {
        ", raised as (update {schema}.log_kept set retention = $1 where retention < $1)"
    };
    let statement = format!(
        "with noted as (
            insert into {{schema}}.log_kept (retention, counted) values ($1, $2) on conflict do nothing returning 1
        ){raise} select null::bigint, pg_catalog.pg_notify({{schema}}.channel(), '{}')::text from noted
        union all select k.retention, null from {{schema}}.log_kept as k where k.retention <> $1",
        NotificationKind::Log.payload(&first_use_subject())
    );
    let rows =
        connections.call(&statement, &[&retention, &uses_counter]).await.map_err(|error| {
            ConnectError::Failed { doing: "record the message retention", source: error.into() }
        })?;
    let recorded = rows.first().and_then(|row| row.get::<_, Option<i64>>(0));
    // The recorded retention overrides the default, so that isn't a conflict.
    if let Some(theirs) = recorded
        && is_explicit
    {
        tracing::warn!(
            ours = ?connections.config.retention,
            theirs = ?Duration::from_millis(unsigned(theirs)),
            "`retention` differs from the value recorded in the store; the shorter one \
             applies until all processes agree"
        );
    }
    Ok(())
}
