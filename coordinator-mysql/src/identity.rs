//! Detects data loss and starts the quarantine (I1, I2).
//!
//! The store identity is the `generation` in the identity row. The row also records where it was
//! written, so even a new process can tell that it is looking at a copy:
//!
//! | Event | Evidence |
//! |---|---|
//! | Failover, or a clone | The server's fingerprint differs. |
//! | Restored snapshot, or a crash that lost commits | The server's start time differs. |
//! | Reloaded dump | The tables' creation time differs. |
//! | Dropped tables | The row is missing. |
//!
//! Every request checks all of these except the creation time, which is too slow to read each time.

use std::sync::Arc;
use std::time::Duration;

use coordinator_backend_kit::{Mutex, StoreError};
use coordinator_core::rules::RequestContext;
use coordinator_core::trust::MAX_TTL;
use coordinator_core::{FencingToken, Moment};
use tokio::time::{Instant, sleep_until};

use crate::error::{Class, ConnectError, StoreResult};
use crate::inspection::{Found, INSPECT, Known};
use crate::pool::Pool;
use crate::schema;
use crate::statement::{Row, Statement, micros};

/// The first columns of every statement passed to [`Identity::read`]. `i` is the identity row.
pub(crate) const HEADER: &str =
    "{now}, IF({same_server} AND {writable}, i.generation, 0), i.quarantine_ends, i.high_water";

/// Smaller backward steps of the clock are treated as jitter.
pub(crate) const STEP_TOLERANCE: Duration = Duration::from_secs(1);

/// The maximum age of the last full check, for a grant and for any other request.
const GRANT_CHECK: Duration = Duration::from_millis(100);
const ROUTINE_CHECK: Duration = Duration::from_secs(1);

/// A dump drops each table just before creating it, and would fail if we created it first.
const REPAIR_DELAY: Duration = Duration::from_millis(250);

/// The state of the store at the time of a read.
#[derive(Debug, Clone, Copy)]
pub(crate) struct View {
    pub(crate) context: RequestContext,
    pub(crate) generation: u64,
    pub(crate) high_water: FencingToken,
}

pub(crate) struct Identity {
    pool: Arc<Pool>,
    known: Mutex<Known>,
    /// Lets concurrent requests share one full check.
    checking: tokio::sync::Mutex<()>,
}

impl Identity {
    /// Reads the identity, initializing the store if necessary.
    pub(crate) async fn open(pool: Arc<Pool>) -> StoreResult<Self> {
        let identity = Self {
            pool,
            known: Mutex::default(),
            checking: tokio::sync::Mutex::default(),
        };
        identity.check(Duration::ZERO).await?;
        Ok(identity)
    }

    pub(crate) fn known(&self) -> Known {
        *self.known.lock()
    }

    /// Runs a query that starts with [`HEADER`], and returns at least one row under a
    /// valid identity.
    pub(crate) async fn read(&self, statement: Statement) -> StoreResult<(View, Vec<Row>)> {
        if self.checking.try_lock().is_ok() {
            self.check(ROUTINE_CHECK).await?;
        }
        for _ in 0..4 {
            let rows = match self.pool.read(statement.clone()).await {
                Err(error) if Class::of(&error) == Some(Class::MissingTable) => Vec::new(),
                rows => rows?,
            };
            if let Some(row) = rows.first()
                && let Some(view) = self.view(row)?
            {
                return Ok((view, rows));
            }
            self.check(Duration::ZERO).await?;
        }
        Err(StoreError::unavailable(
            "the store's identity keeps changing; send all connections to a single primary",
        ))
    }

    /// Looks for a reloaded dump. If there is one, the grant's write fails on the old generation.
    pub(crate) async fn check_before_grant(&self) -> StoreResult<()> {
        self.check(GRANT_CHECK).await
    }

    /// Makes the next request replace this generation.
    pub(crate) fn report_loss(&self, generation: u64) {
        let mut known = self.known.lock();
        known.lost = known.lost.max(generation);
    }

    fn view(&self, row: &Row) -> StoreResult<Option<View>> {
        let (known, now, generation) = (self.known(), row.time(0)?, row.number(1)?);
        let quarantine = Some(row.time(2)?.since(now)).filter(|left| !left.is_zero());
        let view = View {
            context: RequestContext {
                now,
                max_ttl: known.max_ttl,
                quarantine,
            },
            generation,
            high_water: FencingToken::new(row.number(3)?),
        };
        Ok((generation == known.generation && generation != known.lost).then_some(view))
    }

    /// Runs a full check, unless one began within `max_age` before this call.
    async fn check(&self, max_age: Duration) -> StoreResult<()> {
        let called = Instant::now();
        let is_fresh = || self.known().checked.is_some_and(|at| at + max_age > called);
        if is_fresh() {
            return Ok(());
        }
        let _turn = self.checking.lock().await;
        if !is_fresh() {
            while !Box::pin(self.check_once()).await? {}
        }
        Ok(())
    }

    /// Accepts the stored identity, or makes one repair and returns `false`.
    async fn check_once(&self) -> StoreResult<bool> {
        let (known, began) = (self.known(), Instant::now());
        let found = match self.inspect(known).await? {
            Some(found) if found.generation != 0 => found,
            found => return self.initialize(known, found).await.map(|()| false),
        };
        let (store, max_ttl) = match (known.store, self.pool.config().max_ttl) {
            // I4
            (0, Some(ours)) if micros(ours) != micros(found.max_ttl) => {
                return Err(StoreError::rejected(format!(
                    "max_ttl is {ours:?}, but the store was created with a different \
                     value; use {:?}",
                    found.max_ttl
                )));
            }
            (0, _) => (found.store, found.max_ttl),
            (store, _) => (store, known.max_ttl),
        };
        if let Some(reason) = found.loss(known) {
            self.replace(known, &found, reason).await?;
        } else if found.intact_since > found.now + STEP_TOLERANCE {
            // The clock was set back (R3).
            let sql = "UPDATE {p}_identity SET intact_since = LEAST(intact_since, {now}), \
                quarantine_ends = LEAST(quarantine_ends, {now} + max_ttl) WHERE {writable}";
            self.pool.write(Statement::new(sql)).await?;
        } else if found.has_alias {
            let mut known = self.known.lock();
            *known = Known {
                store,
                max_ttl,
                generation: found.generation,
                checked: Some(began),
                checked_at: found.now,
                lost: known.lost,
                missing_since: None,
            };
            return Ok(true);
        } else {
            let sql = "INSERT IGNORE INTO {p}_alias SELECT ? FROM DUAL WHERE {writable}";
            self.pool.write(Statement::new(sql).number(store)).await?;
        }
        Ok(false)
    }

    /// Returns `None` if a table is missing.
    async fn inspect(&self, known: Known) -> StoreResult<Option<Found>> {
        let row = match self
            .pool
            .read_one(Statement::new(INSPECT).number(known.store))
            .await
        {
            Err(error) if Class::of(&error) == Some(Class::MissingTable) => {
                // `CREATE TABLE` can't be made conditional, so check beforehand.
                let select = Statement::new("SELECT {writable}");
                self.require_writable(self.pool.read_one(select).await?.number(0)?)?;
                return Ok(None);
            }
            row => row?,
        };
        self.require_writable(row.number(1)?)?;
        if row.number(8)? > schema::VERSION {
            return Err(StoreError::rejected(
                "the tables were written by a newer version of Coordinator; upgrade to use them",
            ));
        }
        Found::from_row(&row).map(Some)
    }

    fn require_writable(&self, writable: u64) -> StoreResult<()> {
        if writable == 0 {
            self.pool.disconnect();
            let address = self.pool.config().address();
            return Err(StoreError::unavailable(ConnectError::ReadOnly { address }));
        }
        Ok(())
    }

    /// Creates the missing tables, or else the missing identity row.
    async fn initialize(&self, known: Known, found: Option<Found>) -> StoreResult<()> {
        let (config, is_starting) = (self.pool.config(), known.store == 0);
        if !is_starting {
            self.report_loss(known.generation);
            let due = *self
                .known
                .lock()
                .missing_since
                .get_or_insert_with(Instant::now)
                + REPAIR_DELAY;
            if Instant::now() < due {
                sleep_until(due).await;
                return Ok(());
            }
        }
        if !config.migrate && (is_starting || found.is_none()) {
            let prefix = config.prefix.clone();
            return Err(StoreError::unavailable(ConnectError::NotInitialized {
                prefix,
            }));
        }
        let Some(found) = found else {
            // A running process without the `CREATE` privilege waits for the tables to return.
            let failed = |error| {
                if is_starting {
                    error
                } else {
                    StoreError::unavailable(error)
                }
            };
            return schema::create(&self.pool).await.map_err(failed);
        };
        let (store, max_ttl) = if is_starting {
            (
                rand::random_range(1..1 << 62),
                config.max_ttl.unwrap_or(MAX_TTL),
            )
        } else {
            (known.store, known.max_ttl)
        };
        // I5
        let is_trusted = is_starting && config.trust_empty_store && !found.was_used;
        let ends = if is_trusted {
            Moment::ZERO
        } else {
            found.now + max_ttl
        };
        let sql = "INSERT IGNORE INTO {p}_identity (generation, server, boot, tables_created, \
            max_ttl, quarantine_ends, intact_since, version, store, id) \
            SELECT ?, ?, ?, ?, ?, ?, ?, ?, ?, 1 FROM DUAL WHERE {writable}";
        let insert = found
            .successor(sql, known, max_ttl)
            .time(ends)
            .time(found.now);
        if self
            .pool
            .write(insert.number(schema::VERSION).number(store))
            .await?
            && !is_trusted
        {
            warn("the tables are new or were emptied", max_ttl);
        }
        Ok(())
    }

    async fn replace(&self, known: Known, found: &Found, reason: &str) -> StoreResult<()> {
        let max_ttl = found.max_ttl.max(known.max_ttl);
        let sql = "UPDATE {p}_identity SET generation = ?, server = ?, boot = ?, \
            tables_created = ?, max_ttl = ?, quarantine_ends = ?, intact_since = ? \
            WHERE generation = ? AND {writable}";
        let update = found
            .successor(sql, known, max_ttl)
            .time(found.now + max_ttl)
            .time(found.now);
        if self.pool.write(update.number(found.generation)).await? {
            warn(reason, max_ttl);
        }
        Ok(())
    }
}

fn warn(reason: &str, quarantine: Duration) {
    tracing::warn!(
        "the MySQL store is new or may have lost data ({reason}); no new leases for \
         {quarantine:.0?}, current holders are unaffected"
    );
}
