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

use std::sync::{Arc, Weak};
use std::time::Duration;

use coordinator_backend_kit::__private::check_max_ttl;
use coordinator_backend_kit::{Mutex, StoreError};
use coordinator_core::rules::RequestContext;
use coordinator_core::{FencingToken, MAX_TTL, MemoryId, Moment};
use tokio::time::{Instant, sleep, sleep_until};

use crate::address::Id;
use crate::error::{Class, ConnectError, StoreResult};
use crate::evidence::{Evidence, RowVersion};
use crate::inspection::{INSPECT, Inspection, KnownState, Loss};
use crate::pool::{Pool, Priority};
use crate::rivalry::{RENEWAL_INTERVAL, Rivalry, renew_pin};
use crate::statement::{Row, Statement, micros};
use crate::successor::{MaxTtls, Successor};
use crate::task::Task;
use crate::{read_only, schema};

/// The first columns of every statement passed to [`Identity::read`]. `i` is the identity row.
pub(crate) const HEADER: &str = "{now}, \
    IF({same_server} AND {writable} OR @coordinator_read_only IS NOT NULL, i.generation, 0), \
    i.quarantine_ends, i.high_water, i.max_ttl";

/// An assignment that makes the latest quarantine last at least as long as its parameter, even if
/// it has already ended (I4). A trusted store has had none.
pub(crate) const EXTEND: &str = "i.quarantine_ends = \
    IF(i.quarantine_ends = 0, 0, GREATEST(i.quarantine_ends, i.intact_since + ?))";

/// Smaller backward steps of the clock are treated as jitter.
pub(crate) const STEP_TOLERANCE: Duration = Duration::from_secs(1);

/// The maximum age of the last full check, for a grant and for any other request.
const GRANT_CHECK: Duration = Duration::from_millis(100);
const ROUTINE_CHECK: Duration = Duration::from_secs(1);

/// How often a process that relies on a lossless store looks for a new identity (I10).
const MONITOR_INTERVAL: Duration = Duration::from_millis(400);

/// A dump drops each table just before creating it, and would fail if we created it first.
const REPAIR_DELAY: Duration = Duration::from_millis(250);

/// How many times a read may find an outdated identity before it fails.
const MAX_READ_ATTEMPTS: u32 = 4;

/// The state of the store at the time of a read.
#[derive(Debug, Clone, Copy)]
pub(crate) struct View {
    pub(crate) context: RequestContext,
    pub(crate) generation: u64,
    pub(crate) high_water: FencingToken,
    /// Whether a full quarantine would still be running, had it not been shortened (I10).
    pub(crate) is_doubtful: bool,
    /// Whether this process must leave repairs to others.
    pub(crate) is_read_only: bool,
}

impl View {
    /// Returns the store identity.
    pub(crate) fn memory(self) -> MemoryId {
        self.generation.to_string().into()
    }
}

pub(crate) struct Identity {
    pool: Arc<Pool>,
    known: Mutex<KnownState>,
    /// Lets concurrent requests share one full check.
    checking: tokio::sync::Mutex<()>,
    evidence: Evidence,
    monitor: Task,
    rivalry: Rivalry,
    pin_keeper: Task,
    this: Weak<Self>,
}

impl Identity {
    /// Reads the identity, initializing the store if necessary.
    pub(crate) async fn open(pool: Arc<Pool>) -> StoreResult<Arc<Self>> {
        let identity = Arc::new_cyclic(|this| Self {
            pool,
            known: Mutex::default(),
            checking: tokio::sync::Mutex::default(),
            evidence: Evidence::default(),
            monitor: Task::default(),
            rivalry: Rivalry::default(),
            pin_keeper: Task::default(),
            this: this.clone(),
        });
        identity.check(Duration::ZERO).await?;
        Ok(identity)
    }

    pub(crate) fn known(&self) -> KnownState {
        *self.known.lock()
    }

    /// Runs a full check, and returns its result.
    pub(crate) async fn refresh(&self) -> StoreResult<KnownState> {
        self.check(Duration::ZERO).await?;
        Ok(self.known())
    }

    /// Runs a query that starts with [`HEADER`], and returns at least one row under a
    /// valid identity.
    pub(crate) async fn read(&self, statement: Statement) -> StoreResult<(View, Vec<Row>)> {
        if self.checking.try_lock().is_ok() {
            // On a slow link, every step of a request would otherwise need a check of its own.
            let max_age = ROUTINE_CHECK.max(self.pool.round_trip() * 10);
            self.check(max_age).await?;
        }
        self.read_current(statement).await
    }

    async fn read_current(&self, statement: Statement) -> StoreResult<(View, Vec<Row>)> {
        for _ in 0..MAX_READ_ATTEMPTS {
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
        known.lost_generation = known.lost_generation.max(generation);
    }

    /// Replaces the identity and starts a full quarantine. Returns `false` if another process has
    /// replaced it first.
    pub(crate) async fn report_restore(&self) -> StoreResult<bool> {
        let known = self.known();
        match self.inspect(known).await? {
            Some(inspection) if inspection.generation != 0 => {
                self.replace(known, &inspection, Loss::Restore).await
            }
            Some(_) | None => Ok(false),
        }
    }

    /// Records that this process relies on a row's generation and revision for `duration`, or
    /// that it no longer does (I10).
    pub(crate) fn rely_on(
        self: &Arc<Self>,
        id: Id,
        version: RowVersion,
        duration: Option<Duration>,
    ) -> StoreResult<()> {
        let duration = match duration {
            Some(duration) if !self.pool.config().is_read_only => duration,
            Some(_) | None => {
                self.evidence.remove(id);
                return Ok(());
            }
        };
        if self.known().is_lossless {
            self.monitor.keep_running(&self.pool.spawner, || monitor(Arc::downgrade(self)));
        }
        self.evidence.add(id, version, duration)
    }

    fn view(&self, row: &Row) -> StoreResult<Option<View>> {
        let known = self.known();
        let now = row.time(0)?;
        let generation = row.number(1)?;
        let left = row.time(2)?.since(now);
        let quarantine = (!left.is_zero()).then_some(left);
        let view = View {
            context: RequestContext { now, max_ttl: known.max_ttl, quarantine },
            generation,
            high_water: FencingToken::new(row.number(3)?),
            is_doubtful: now < known.doubtful_until,
            is_read_only: self.pool.config().is_read_only,
        };
        let is_current = generation == known.generation
            && generation != known.lost_generation
            && row.time(4)?.as_duration() == known.max_ttl;
        Ok(is_current.then_some(view))
    }

    /// Runs a full check, unless one began within `max_age` before this call.
    async fn check(&self, max_age: Duration) -> StoreResult<()> {
        let called_at = Instant::now();
        let is_fresh = || self.known().check_began.is_some_and(|began| began + max_age > called_at);
        if is_fresh() {
            return Ok(());
        }
        let _turn = self.checking.lock().await;
        if !is_fresh() {
            // Renewals may be waiting for their turn (P26).
            while !Box::pin(Priority::Urgent.scope(self.check_once())).await? {}
        }
        Ok(())
    }

    /// Accepts the stored identity, or makes one repair and returns `false`.
    async fn check_once(&self) -> StoreResult<bool> {
        let known = self.known();
        let began = Instant::now();
        let inspection = match self.inspect(known).await? {
            Some(inspection) if inspection.generation != 0 => inspection,
            inspection => {
                self.initialize(known, inspection).await?;
                return Ok(false);
            }
        };

        let is_starting = known.store == 0;
        if is_starting && let Some(configured) = self.pool.config().max_ttl {
            check_max_ttl(configured, inspection.max_ttl)?;
        }
        let store = if is_starting { inspection.store } else { known.store };
        if self.pool.config().is_read_only {
            self.accept(store, &read_only::preview(&self.pool, inspection).await?, began);
            return Ok(true);
        }

        self.pool.affinity.prefer(inspection.recorded.server);
        if inspection.is_foreign()
            && !self.rivalry.may_take_over(&self.pool, known, &inspection, began).await?
        {
            return Ok(false);
        }

        if inspection.needs_confirmation(known) {
            self.pool.retire();
            self.known.lock().has_reconnected = true;
        } else if let Some(loss) = self.loss(known, &inspection).await? {
            self.replace(known, &inspection, loss).await?;
        } else if inspection.intact_since > inspection.now + STEP_TOLERANCE {
            // The clock was set back (R3).
            let sql = "UPDATE {p}_identity SET quarantine_ends = LEAST(quarantine_ends, \
                {now} + GREATEST(max_ttl, quarantine_ends - intact_since)), \
                intact_since = LEAST(intact_since, {now}) WHERE {writable}";
            self.pool.write(Statement::new(sql)).await?;
        } else if inspection.needs_extension(self.min_quarantine()) {
            let sql = format!(
                "UPDATE {{p}}_identity i SET {EXTEND} WHERE i.generation = ? AND {{writable}}"
            );
            let update = Statement::new(sql)
                .number(micros(self.min_quarantine()))
                .number(inspection.generation);
            self.pool.write(update).await?;
        } else if inspection.has_alias {
            self.accept(store, &inspection, began);
            return Ok(true);
        } else {
            let sql = "INSERT IGNORE INTO {p}_alias SELECT ? FROM DUAL WHERE {writable}";
            self.pool.write(Statement::new(sql).number(store)).await?;
        }
        Ok(false)
    }

    /// Returns how long a quarantine must last for this process, even if the store's `max_ttl` is
    /// lower (I4).
    fn min_quarantine(&self) -> Duration {
        let config = self.pool.config();
        if config.is_inspector { Duration::ZERO } else { config.max_ttl.unwrap_or_default() }
    }

    /// Like [`Inspection::loss`], but also looks for missing writes after a short quarantine (I10).
    async fn loss(&self, known: KnownState, inspection: &Inspection) -> StoreResult<Option<Loss>> {
        let loss = inspection.loss(known);
        if loss == Some(Loss::Rows)
            || inspection.predecessor == 0
            || inspection.generation == known.generation
        {
            return Ok(loss);
        }
        self.evidence.advance(inspection.generation);
        if !self.evidence.is_in_use() {
            return Ok(loss);
        }
        let is_intact = inspection.predecessor == known.generation
            && self.evidence.is_intact(&self.pool, inspection.predecessor).await?;
        Ok(if is_intact { loss } else { Some(Loss::Rows) })
    }

    fn accept(&self, store: u64, inspection: &Inspection, check_began: Instant) {
        self.evidence.advance(inspection.generation);
        let needs_pin = inspection.pin != 0 || self.pool.affinity.is_balanced();
        let is_pinned = needs_pin && !self.pool.config().is_read_only;
        let mut known = self.known.lock();
        *known = KnownState {
            store,
            max_ttl: inspection.max_ttl,
            generation: inspection.generation,
            origin: inspection.actual,
            check_began: Some(check_began),
            check_server_time: inspection.now,
            lost_generation: known.lost_generation,
            missing_since: None,
            quarantine_ends: inspection.quarantine_ends,
            cause: inspection.cause,
            is_lossless: inspection.is_lossless,
            doubtful_until: match inspection.predecessor {
                0 => Moment::ZERO,
                _ => inspection.intact_since + inspection.max_ttl,
            },
            is_pinned,
            has_reconnected: false,
        };
        drop(known);
        if is_pinned {
            self.pin_keeper.keep_running(&self.pool.spawner, || keep_pin(self.this.clone()));
        }
    }

    /// Returns `None` if a table is missing.
    async fn inspect(&self, known: KnownState) -> StoreResult<Option<Inspection>> {
        let row = match self.pool.read_one(Statement::new(INSPECT).number(known.store)).await {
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
        Inspection::from_row(&row).map(Some)
    }

    fn require_writable(&self, writable: u64) -> StoreResult<()> {
        if writable == 0 && !self.pool.config().accepts_replica {
            self.pool.disconnect();
            let address = self.pool.config().address();
            return Err(StoreError::unavailable(ConnectError::ReadOnly { address }));
        }
        Ok(())
    }

    /// Creates the missing tables, or else the missing identity row.
    async fn initialize(
        &self,
        known: KnownState,
        inspection: Option<Inspection>,
    ) -> StoreResult<()> {
        let config = self.pool.config();
        let is_starting = known.store == 0;
        if !is_starting && !config.is_read_only {
            self.report_loss(known.generation);
            let due =
                *self.known.lock().missing_since.get_or_insert_with(Instant::now) + REPAIR_DELAY;
            if Instant::now() < due {
                sleep_until(due).await;
                return Ok(());
            }
        }
        let needs_migrate = is_starting || inspection.is_none();
        if config.is_read_only || (needs_migrate && !config.migrate) {
            let prefix = config.prefix.clone();
            return Err(StoreError::unavailable(ConnectError::NotInitialized { prefix }));
        }

        let Some(inspection) = inspection else {
            if is_starting {
                schema::check_migration_tools(&self.pool).await?;
            }
            // A running process without the `CREATE` privilege waits for the tables to return.
            return schema::create(&self.pool)
                .await
                .map_err(|error| if is_starting { error } else { StoreError::unavailable(error) });
        };

        let (store, max_ttl) = if is_starting {
            (rand::random_range(1..1 << 62), config.max_ttl.unwrap_or(MAX_TTL))
        } else {
            (known.store, known.max_ttl)
        };
        let max_ttls = MaxTtls { to_store: max_ttl, configured: self.min_quarantine() };
        let mut successor = Successor::new(&inspection, known, max_ttls, Loss::Emptied);
        // Only a store that shows no sign of earlier use can skip its quarantine (I5).
        let is_trusted = is_starting && config.trust_empty_store && !inspection.was_used;
        if is_trusted {
            successor.quarantine = Duration::ZERO;
        }
        let is_inserted = self.pool.write(successor.insert(store)).await?;
        if is_inserted && !is_trusted {
            warn(Loss::Emptied, successor.quarantine);
        }
        Ok(())
    }

    /// Returns `false` if the identity row has changed.
    async fn replace(
        &self,
        known: KnownState,
        inspection: &Inspection,
        loss: Loss,
    ) -> StoreResult<bool> {
        let max_ttls = MaxTtls {
            to_store: inspection.max_ttl.max(known.max_ttl),
            configured: self.min_quarantine(),
        };
        let mut successor = Successor::new(inspection, known, max_ttls, loss);
        successor.is_pinned = self.rivalry.was_displaced_by(inspection);
        let is_replaced = self.pool.write(successor.update()).await?;
        if is_replaced {
            warn(loss, successor.quarantine);
            self.pool.affinity.prefer(inspection.actual.server);
            if inspection.is_foreign() {
                // A connection to the previous server would take the identity back (I11).
                self.pool.retire();
            }
            if successor.is_pinned {
                tracing::warn!(
                    "a process used the store through another writable MySQL server; such \
                     processes are refused from now on, so connect all of them to the same node"
                );
            }
        }
        Ok(is_replaced)
    }
}

/// Notices a new identity early in its short quarantine, without waiting for a renewal (I10).
async fn monitor(identity: Weak<Identity>) {
    loop {
        sleep(MONITOR_INTERVAL).await;
        let Some(identity) = identity.upgrade().filter(|identity| identity.known().is_lossless)
        else {
            return;
        };
        if identity.evidence.is_in_use() {
            let select = Statement::new(format!("SELECT {HEADER} FROM {{p}}_identity i"));
            // Requests report any failure.
            Priority::Urgent.scope(identity.read_current(select)).await.ok();
        }
    }
}

/// Shows other servers that this one is in use, however rarely this process sends requests (I11).
async fn keep_pin(identity: Weak<Identity>) {
    loop {
        sleep(RENEWAL_INTERVAL).await;
        let Some(identity) = identity.upgrade().filter(|identity| identity.known().is_pinned)
        else {
            return;
        };
        // Requests report any failure.
        Priority::Urgent.scope(renew_pin(&identity.pool)).await.ok();
    }
}

fn warn(loss: Loss, quarantine: Duration) {
    tracing::warn!(
        "the MySQL store is new or may have lost data ({}); no new leases for {quarantine:.0?}, \
         current holders are unaffected",
        loss.reason()
    );
}
