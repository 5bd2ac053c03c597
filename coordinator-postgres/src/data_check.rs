//! Detects replaced data (I1, I5) and a clock that was set back (R3) by comparing the store with
//! this process's last observation. The check runs on every new session and every few seconds. See
//! `check_data_and_writes` in `sql/current/quarantine.sql` for the logic.

mod quarantines;
mod writes;

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use coordinator_backend_kit::Mutex;
use coordinator_core::FencingToken;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use tokio_postgres::{Error, Row};
use tracing::{debug, warn};
use uuid::Uuid;

use crate::config::PostgresConfig;
use crate::names::Schema;
use crate::query::{Param, typed};
use crate::session::Session;
use crate::store_error::{microseconds, milliseconds, unsigned};
use quarantines::Quarantines;
use writes::Writes;

pub(crate) const CHECK_DATA: &str = "select is_standby, loss, current_identity, current_position, \
    is_quarantined, clock, clock_step, shortened, grace, stored_max_ttl, is_lossless \
    from {schema}.check_data_and_writes($1, 'advisory', $2, $3, $4, $5, $6, $7, $8, $9, $10, $11)";

/// The longest grace period to wait out at startup. A longer one is reported as a quarantine.
const MAX_GRACE_WAIT: Duration = Duration::from_secs(5);

/// Tracks the last observed state of the store.
#[derive(Debug)]
pub(crate) struct DataCheck {
    schema: Schema,
    configured_max_ttl: Duration,
    is_inspector: bool,
    /// The lower of the configured and the stored `max_ttl`, in milliseconds (I4).
    max_ttl: AtomicU64,
    /// Whether the store is promised to be lossless (I10).
    pub(crate) is_lossless: watch::Sender<bool>,
    pub(crate) quarantines: Quarantines,
    trusts_empty: bool,
    history: Mutex<History>,
}

#[derive(Debug, Default)]
struct History {
    last_observation: Option<Observation>,
    /// The lease ID and token of our latest grant. A rollback that loses any of our grants also
    /// loses this one.
    grant: Option<(Uuid, i64)>,
    writes: Writes,
    /// The identity whose quarantine has been logged.
    explained_identity: Option<String>,
}

/// The result of the last check.
#[derive(Debug)]
struct Observation {
    /// The store identity.
    identity: String,
    /// The WAL position, or `None` on Aurora.
    wal_position: Option<i64>,
    /// The store's clock in microseconds, read between `sent_at` and `received_at`.
    clock: i64,
    sent_at: Instant,
    received_at: Instant,
}

impl Observation {
    /// Returns the earliest time that the store's clock can show at `now`, unless it was set back.
    fn earliest_clock(&self, now: Instant) -> i64 {
        // Allow for the store's clock running 0.2% slower than ours (A-RATE).
        let elapsed = microseconds(now.duration_since(self.received_at));
        self.clock.saturating_add(elapsed - elapsed / 500)
    }
}

/// A check in flight.
pub(crate) struct Check<'a> {
    owner: &'a DataCheck,
    sent_at: Instant,
    max_ttl_millis: i64,
    identity: Option<String>,
    wal_position: Option<i64>,
    age_micros: Option<i64>,
    grant_id: Uuid,
    grant_token: Option<i64>,
    earliest_clock: Option<i64>,
    /// How long the latest quarantine must last for this process (I4).
    min_quarantine_millis: Option<i64>,
    write_identities: Vec<String>,
    write_positions: Vec<Option<i64>>,
}

/// The result of a check.
#[derive(Debug, Default)]
pub(crate) struct Checked {
    pub(crate) is_standby: bool,
    pub(crate) is_quarantined: bool,
    /// How long a starting process should wait for running ones to reconnect.
    grace: Duration,
}

impl DataCheck {
    pub(crate) fn new(config: &PostgresConfig, schema: &Schema) -> Self {
        Self {
            schema: schema.clone(),
            configured_max_ttl: config.max_ttl,
            is_inspector: config.is_inspector,
            max_ttl: unsigned(milliseconds(config.max_ttl)).into(),
            is_lossless: watch::Sender::new(false),
            quarantines: Quarantines::default(),
            trusts_empty: config.trusts_empty(),
            history: Mutex::default(),
        }
    }

    /// Returns `true` only once for each identity, so that its quarantine isn't logged per session.
    pub(crate) fn should_explain(&self, identity: &str) -> bool {
        let previous = self.history.lock().explained_identity.replace(identity.to_owned());
        previous.as_deref() != Some(identity)
    }

    /// Returns the longest TTL that this process may use.
    pub(crate) fn max_ttl(&self) -> Duration {
        Duration::from_millis(self.max_ttl.load(Ordering::Relaxed))
    }

    /// Limits TTLs to the store's `max_ttl`, given in milliseconds (I4).
    pub(crate) fn set_stored_max_ttl(&self, stored: i64) {
        let max_ttl = milliseconds(self.configured_max_ttl).min(stored);
        self.max_ttl.store(unsigned(max_ttl), Ordering::Relaxed);
    }

    /// Returns a lower bound on the store's clock, in microseconds.
    pub(crate) fn earliest_clock(&self) -> Option<i64> {
        let history = self.history.lock();
        Some(history.last_observation.as_ref()?.earliest_clock(Instant::now()))
    }

    /// Records an acknowledged write, given the result of the SQL function `write_position`.
    pub(crate) fn record_write(&self, position: Option<&str>) {
        let History { last_observation, writes, .. } = &mut *self.history.lock();
        match (position.and_then(|text| text.rsplit_once('@')), last_observation) {
            (Some((identity, position)), _) => writes.record(identity, position.parse().ok()),
            (None, Some(last)) => writes.record(&last.identity, None),
            (None, None) => {}
        }
    }

    /// Records a grant, so that later checks can verify that the store still has it.
    pub(crate) fn record_grant(&self, id: Uuid, token: FencingToken) {
        self.history.lock().grant = Some((id, i64::from(token)));
    }

    /// Runs the full check before a session is used. On the first session, also waits for running
    /// processes to reconnect, in case they can detect data loss.
    pub(crate) async fn in_new_session(&self, session: &Session) -> Result<(), Error> {
        let grace = self.begin().run(session).await?.grace;
        if !grace.is_zero() && grace <= MAX_GRACE_WAIT {
            debug!(?grace, "waiting for running processes to reconnect");
            // The store rounds the remaining quarantine up to whole milliseconds.
            sleep(grace + Duration::from_millis(1)).await;
        }
        Ok(())
    }

    /// Runs the periodic check.
    pub(crate) async fn probe(&self, session: &Session) -> Result<Checked, Error> {
        self.begin().without_grant().run(session).await
    }

    /// Prepares a check, which the caller must send immediately.
    pub(crate) fn begin(&self) -> Check<'_> {
        let mut history = self.history.lock();
        let (write_identities, write_positions) = history.writes.recent(self.configured_max_ttl);
        let last = history.last_observation.as_ref();
        let sent_at = Instant::now();
        Check {
            owner: self,
            sent_at,
            max_ttl_millis: milliseconds(self.max_ttl()),
            identity: last.map(|last| last.identity.clone()),
            wal_position: last.and_then(|last| last.wal_position),
            age_micros: last.map(|last| microseconds(sent_at.duration_since(last.sent_at))),
            grant_id: history.grant.map_or(Uuid::nil(), |(id, _)| id),
            grant_token: history.grant.map(|(_, token)| token),
            earliest_clock: last.map(|last| last.earliest_clock(sent_at)),
            min_quarantine_millis: (!self.is_inspector)
                .then(|| milliseconds(self.configured_max_ttl)),
            write_identities,
            write_positions,
        }
    }
}

impl Check<'_> {
    /// Skips the lease table, so that a lock on that table can't delay the check.
    pub(crate) const fn without_grant(mut self) -> Self {
        self.grant_token = None;
        self
    }

    /// Returns whether this process has made a write that can still back a trust window.
    pub(crate) const fn has_writes(&self) -> bool {
        !self.write_identities.is_empty()
    }

    /// Returns the parameters for [`CHECK_DATA`].
    pub(crate) fn parameters(&self) -> [&dyn Param; 11] {
        [
            &self.max_ttl_millis,
            &self.owner.trusts_empty,
            &self.identity,
            &self.wal_position,
            &self.age_micros,
            &self.grant_id,
            &self.grant_token,
            &self.earliest_clock,
            &self.min_quarantine_millis,
            &self.write_identities,
            &self.write_positions,
        ]
    }

    /// Records the result and logs any problems found.
    pub(crate) fn finish(&self, row: &Row) -> Result<Checked, Error> {
        if row.try_get("is_standby")? {
            return Ok(Checked { is_standby: true, ..Checked::default() });
        }
        self.owner.set_stored_max_ttl(row.try_get("stored_max_ttl")?);
        let is_lossless = row.try_get("is_lossless")?;
        self.owner
            .is_lossless
            .send_if_modified(|current| std::mem::replace(current, is_lossless) != is_lossless);
        self.log(row)?;

        let observation = Observation {
            identity: row.try_get("current_identity")?,
            wal_position: row.try_get("current_position")?,
            clock: row.try_get("clock")?,
            sent_at: self.sent_at,
            received_at: Instant::now(),
        };
        let is_quarantined = row.try_get("is_quarantined")?;
        let is_new_identity = self.identity.as_ref() != Some(&observation.identity);
        let has_lost_data = is_new_identity || row.try_get::<_, Option<&str>>("loss")?.is_some();
        self.owner.quarantines.checked(is_quarantined, has_lost_data);

        let mut history = self.owner.history.lock();
        if is_new_identity {
            // The grant belongs to the old data, and that loss has now been recorded.
            history.grant = None;
        }
        history.writes.checked(&observation.identity, self.sent_at);
        history.last_observation = Some(observation);
        Ok(Checked {
            is_standby: false,
            is_quarantined,
            grace: duration(row, "grace")?.unwrap_or_default(),
        })
    }

    async fn run(self, session: &Session) -> Result<Checked, Error> {
        let statement = session.tag(&self.owner.schema.sql(CHECK_DATA));
        let parameters = typed(&self.parameters());
        let row = session.client().query_typed_one(&statement, &parameters).await?;
        self.finish(&row)
    }

    fn log(&self, row: &Row) -> Result<(), Error> {
        let schema = &self.owner.schema;
        if let Some(evidence) = row.try_get::<_, Option<&str>>("loss")? {
            warn!(
                schema = schema.as_str(),
                evidence,
                quarantine = ?self.owner.configured_max_ttl,
                "the store's data was replaced by an empty or older copy; no new leases until the quarantine ends"
            );
        }
        let step = duration(row, "clock_step")?;
        let shortened = row.try_get("shortened")?;
        if step.is_some() || shortened > 0 {
            warn_about_clock_step(schema, step, shortened);
        }
        Ok(())
    }
}

/// Logs that the store's clock was set back. `shortened` is the number of rows corrected.
pub(crate) fn warn_about_clock_step(schema: &Schema, step: Option<Duration>, shortened: i64) {
    warn!(
        schema = schema.as_str(),
        step = step.map(tracing::field::debug),
        shortened,
        "the Postgres server's clock was set back; existing leases and memberships now \
         expire within max_ttl"
    );
}

fn duration(row: &Row, column: &str) -> Result<Option<Duration>, Error> {
    let micros: Option<i64> = row.try_get(column)?;
    Ok(micros.map(|micros| Duration::from_micros(unsigned(micros))))
}
