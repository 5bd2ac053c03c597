//! Reads records, and writes them back by compare-and-swap.
//!
//! A record is created empty and then read again, so every decision is made by an `UPDATE` of a row
//! that its writer has seen. A delayed write therefore can't recreate a deleted lease (K3). The
//! revision is at least the time of the write, so it doesn't repeat after a deletion either.
//!
//! The exception is a lease's first grant. It inserts the finished rows to save two commits, and
//! relies on the high-water mark to reject a delayed write.

mod many;
mod vacate;

use std::sync::Arc;
use std::time::Duration;

use coordinator_backend_kit::__private::Pacing;
use coordinator_backend_kit::{StoreError, lenient_timeout};
use coordinator_core::__private::excerpt;
use coordinator_core::rules::{Codec, LEASE_RETENTION, RequestContext, TimedRecord};
use coordinator_core::{ErrorKind, Moment};
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::Instant;

use self::many::{Replacement, replace_many};
use crate::address::Address;
use crate::batcher::Batcher;
use crate::blockers::{Blockers, FenceRow};
use crate::error::{Class, StoreResult};
use crate::evidence::RowVersion;
use crate::identity::{HEADER, Identity, STEP_TOLERANCE, View};
use crate::poller::{Poller, Watch};
use crate::pool::{Pool, Priority, back_off};
use crate::statement::{Hex, Row, Statement, micros};

/// How long a request waits for an application's transaction before failing (F3).
const FENCE_TIMEOUT: Duration = Duration::from_secs(2);

/// The bounds on how long a grant waits behind others. The upper one is below the longest timeout of
/// a lease request.
const MIN_GRANT_WAIT: Duration = Duration::from_secs(2);
const MAX_GRANT_WAIT: Duration = Duration::from_millis(7_500);

const COLUMNS: &str = "r.revision, r.generation, r.body, c.number, c.reports";
const ONE_RECORD: &str = "FROM {p}_identity i LEFT JOIN {p}_counter c ON c.id = ? \
    LEFT JOIN {p}_record r ON r.id = ? WHERE i.id = 1";
const SET: &str = "r.revision = ?, r.generation = ?, r.held_until = ?, r.body = ?";
const UNCHANGED: &str = "r.id = ? AND r.revision = ? AND {now} < ? AND {writable} AND EXISTS \
    (SELECT 1 FROM {p}_identity i WHERE i.id = 1 AND i.generation = ? AND {same_server})";

/// The contents of a record.
pub(crate) trait Body: Codec + Default + Clone + PartialEq + Send + Sync {
    /// Adapts a record that was written under a previous store identity.
    fn inherit(&mut self) {}

    fn times(&mut self) -> Option<&mut dyn TimedRecord> {
        None
    }

    /// Returns the time left on the lease or membership, if there is one.
    fn held_for(&self, _now: Moment) -> Option<Duration> {
        None
    }

    /// Returns how long work may depend on this record after a process has written it (I10).
    fn relied_on_for(&self, view: View) -> Option<Duration> {
        self.held_for(view.context.now)
    }

    /// Returns the latest token, epoch or incarnation, or zero if there is none.
    fn last_number(&self) -> u64 {
        0
    }

    /// Describes the write that replaces `old` with this record.
    fn change(&self, old: &Stored<Self>) -> Change;
}

/// What a write involves besides the record.
#[derive(Default)]
pub(crate) struct Change {
    /// Whether the write must not happen during a quarantine.
    pub(crate) is_grant: bool,
    /// Whether the write only changes when a lease expires, and can share its statement (P26).
    pub(crate) is_renewal: bool,
    /// The table whose row a fenced transaction is likely to have locked.
    pub(crate) probe: Option<&'static str>,
    /// The token to announce if the shard's previous owner gets in the way.
    pub(crate) claim: Option<u64>,
    pub(crate) counter: Option<CounterChange>,
}

#[derive(Clone, Copy)]
pub(crate) enum CounterChange {
    /// Sets a lease's fence to this token.
    Fence(u64),
    /// Adds to a group's counters, provided that the first is at most `limit`.
    Versions { add: Counter, limit: u64 },
}

#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(crate) struct Counter {
    pub(crate) number: u64,
    pub(crate) reports: u64,
}

/// A record as it was read or written.
#[derive(Clone)]
pub(crate) struct Stored<B> {
    pub(crate) body: B,
    pub(crate) view: View,
    /// Zero if there is no row.
    pub(crate) revision: u64,
    pub(crate) counter: Counter,
    has_counter: bool,
    /// Whether a clock step was corrected, so the record must be written even if nothing else
    /// changes (R3).
    pub(crate) was_shortened: bool,
}

/// The records of one scope, by name.
pub(crate) struct Listing<B> {
    pub(crate) view: View,
    pub(crate) counter: Counter,
    pub(crate) records: Vec<(String, B)>,
}

/// The state of one request's compare-and-swap loop.
#[derive(Default)]
pub(crate) struct Attempts {
    conflicts: u32,
    blocked_since: Option<Instant>,
}

pub(crate) struct Records {
    pub(crate) pool: Arc<Pool>,
    pub(crate) identity: Arc<Identity>,
    pub(crate) poller: Poller,
    pub(crate) blockers: Blockers,
    /// Limits claims to one connection while they wait for row locks.
    announcing: tokio::sync::Mutex<()>,
    /// Keeps a flood of grants out of the pool's queue, where it would delay other requests (P26).
    granting: Semaphore,
    renewals: Batcher<Replacement, bool>,
}

impl Records {
    pub(crate) fn new(pool: Arc<Pool>, identity: Arc<Identity>) -> Self {
        Self {
            identity,
            poller: Poller::new(pool.clone()),
            blockers: Blockers::new(),
            announcing: tokio::sync::Mutex::default(),
            granting: Semaphore::new(pool.config().max_connections),
            renewals: Batcher::new(Priority::Urgent, ErrorKind::Indeterminate),
            pool,
        }
    }

    pub(crate) async fn read<B: Body>(&self, address: &Address) -> StoreResult<Stored<B>> {
        let select = Statement::new(format!("SELECT {HEADER}, {COLUMNS} {ONE_RECORD}"));
        let (stored, _) = self.read_one(address, select).await?;
        Ok(stored)
    }

    /// Like [`Self::read`], but also counts the records that are held in the same scope.
    pub(crate) async fn read_and_count<B: Body>(
        &self,
        address: &Address,
    ) -> StoreResult<(Stored<B>, u64)> {
        let select = Statement::new(format!(
            "SELECT {HEADER}, {COLUMNS}, (SELECT COUNT(*) FROM {{p}}_record h \
             WHERE h.kind = ? AND h.scope = ? AND h.held_until > {{now}}) {ONE_RECORD}"
        ))
        .bytes(address.kind)
        .bytes(&address.scope);
        let (stored, row) = self.read_one(address, select).await?;
        Ok((stored, row.number(10)?))
    }

    async fn read_one<B: Body>(
        &self,
        address: &Address,
        select: Statement,
    ) -> StoreResult<(Stored<B>, Row)> {
        let select = select.bytes(address.counter.unwrap_or_default()).bytes(address.id);
        let (view, mut rows) = self.identity.read(select).await?;
        let row = rows.swap_remove(0);
        Ok((Stored::from_row(&row, view, &address.name)?, row))
    }

    /// Lists the records in a scope whose names start with `prefix.name` and that match `filter`.
    pub(crate) async fn list<B: Body>(
        &self,
        prefix: &Address,
        filter: &str,
    ) -> StoreResult<Listing<B>> {
        let select = Statement::new(format!(
            "SELECT {HEADER}, {COLUMNS}, r.name FROM {{p}}_identity i \
             LEFT JOIN {{p}}_counter c ON c.id = ? \
             LEFT JOIN {{p}}_record r ON r.kind = ? AND r.scope = ? AND LEFT(r.name, ?) = ? \
             AND r.body IS NOT NULL {filter} WHERE i.id = 1"
        ))
        .bytes(prefix.counter.unwrap_or_default())
        .bytes(prefix.kind)
        .bytes(&prefix.scope)
        .number(prefix.name.len() as u64)
        .bytes(&prefix.name);
        let (view, rows) = self.identity.read(select).await?;

        let mut listing = Listing { view, counter: Counter::default(), records: Vec::new() };
        for row in rows {
            let name = row.text(10)?;
            let stored = Stored::<B>::from_row(&row, view, &name)?;
            listing.counter = stored.counter;
            if stored.was_shortened {
                let address = Address::new(prefix.kind, &prefix.scope, &name);
                Box::pin(self.update(&address, |_: &mut B, _| ())).await?;
            }
            if stored.revision != 0 {
                listing.records.push((name, stored.body));
            }
        }
        Ok(listing)
    }

    /// Runs `decide` on a record as one atomic step, and returns its result and the new state.
    pub(crate) async fn update<B: Body, T: Send>(
        &self,
        address: &Address,
        decide: impl Fn(&mut B, View) -> T + Send,
    ) -> StoreResult<(T, Stored<B>)> {
        let mut attempts = Attempts::default();
        loop {
            let old = self.read::<B>(address).await?;
            let mut body = old.body.clone();
            let response = decide(&mut body, old.view);
            let change = body.change(&old);
            if let Some(new) = self.write(address, old, body, change, &mut attempts).await? {
                return Ok((response, new));
            }
        }
    }

    /// Replaces a record if `body` differs from it. Returns `None` if the caller must
    /// read it again.
    pub(crate) async fn write<B: Body>(
        &self,
        address: &Address,
        old: Stored<B>,
        body: B,
        change: Change,
        attempts: &mut Attempts,
    ) -> StoreResult<Option<Stored<B>>> {
        if body == old.body && !old.was_shortened {
            return Ok(Some(old));
        }

        let new = old.successor(body, change.counter);
        let is_blocked = attempts.blocked_since.is_some();
        let fence = match change.counter {
            Some(CounterChange::Fence(_)) => {
                FenceRow::Lease { id: address.id, token: old.counter.number }
            }
            Some(CounterChange::Versions { .. }) | None => FenceRow::Record(address.id),
        };
        match self.attempt(address, &old, &new, &change, is_blocked).await {
            Ok(true) => {
                self.blockers.forget(fence);
                self.notify(address, &old, &change);
                self.rely_on(address, &new)?;
                let number = new.body.last_number();
                if number > old.body.last_number() {
                    let RequestContext { now, max_ttl, .. } = new.view.context;
                    Pacing::Quarantine.pace_number(number, now.as_duration(), max_ttl).await;
                }
                return Ok(Some(new));
            }
            Ok(false) => attempts.blocked_since = None,
            Err(error) if Class::of(&error) == Some(Class::Conflict) => {
                let blocked = self.blockers.report(&self.pool, fence);
                let since = attempts.blocked_since.get_or_insert_with(Instant::now);
                if since.elapsed() > FENCE_TIMEOUT {
                    return Err(StoreError::unavailable(blocked));
                }
            }
            Err(error) if Class::of(&error) == Some(Class::MissingTable) => {}
            Err(error) => return Err(error),
        }

        if old.revision != 0
            && let Some(token) = change.claim
        {
            self.announce(address, token).await;
        }
        back_off(&mut attempts.conflicts).await;
        Ok(None)
    }

    /// Makes this process check for the record if a lossless store restarts or fails over (I10).
    pub(crate) fn rely_on<B: Body>(
        &self,
        address: &Address,
        stored: &Stored<B>,
    ) -> StoreResult<()> {
        let version = RowVersion { generation: stored.view.generation, revision: stored.revision };
        self.identity.rely_on(address.id, version, stored.body.relied_on_for(stored.view))
    }

    /// Queues for the row lock, and makes the previous owner's later transactions fail (F2).
    async fn announce(&self, address: &Address, token: u64) {
        if let Ok(_turn) = self.announcing.try_lock() {
            let sql = "UPDATE {p}_record SET announced = GREATEST(announced, ?) \
                WHERE id = ? AND {writable}";
            let update = Statement::new(sql).number(token).bytes(address.id);
            // If this fails, the next attempt repeats it.
            drop(self.pool.write_blocked(update).await);
        }
    }

    async fn create<B: Body>(&self, address: &Address, old: &Stored<B>) -> StoreResult<()> {
        // The record comes first, because cleanup finds a lease's counter through its record.
        if old.revision == 0 {
            let revision = micros(old.view.context.now.as_duration());
            self.pool.write_slow(insert_empty(address, revision)).await?;
        }
        if !old.has_counter
            && let Some(id) = address.counter
        {
            let sql = "INSERT IGNORE INTO {p}_counter (id) SELECT ? FROM DUAL WHERE {writable}";
            self.pool.write_slow(Statement::new(sql).bytes(id)).await?;
        }
        Ok(())
    }

    /// Tries the write once. Returns `false` if the caller must read the record again.
    async fn attempt<B: Body>(
        &self,
        address: &Address,
        old: &Stored<B>,
        new: &Stored<B>,
        change: &Change,
        is_blocked: bool,
    ) -> StoreResult<bool> {
        let raises_fence = matches!(change.counter, Some(CounterChange::Fence(_)));
        let (_turn, is_identity_checked) = if !raises_fence {
            (None, false)
        } else if let Ok(turn) = self.granting.try_acquire() {
            (Some(turn), false)
        } else {
            (Some(self.queue_grant(new).await?), true)
        };

        let is_fence_blocked = raises_fence && is_blocked;
        if let Some(table) = change.probe.or(is_fence_blocked.then_some("counter")) {
            // `UPDATE` has no `NOWAIT`, and would occupy a connection while it waits (F3).
            let probe = format!("SELECT 1 FROM {{p}}_{table} WHERE id = ? FOR UPDATE NOWAIT");
            self.pool.read(Statement::new(probe).bytes(address.id)).await?;
        }
        if change.is_grant && !is_identity_checked {
            self.identity.check_before_grant().await?;
        }

        if let Some(CounterChange::Fence(token)) = change.counter
            && old.revision == 0
            && !old.has_counter
        {
            return self.pool.write_slow(insert_lease(address, new, token)).await;
        }
        let lacks_counter = address.counter.is_some() && !old.has_counter;
        if old.revision == 0 || lacks_counter {
            self.create(address, old).await?;
            return Ok(false);
        }
        if change.is_renewal {
            let pool = self.pool.clone();
            let renewal = Replacement::new(address.id, old, new);
            let send = |batch| replace_many(pool, batch);
            return self.renewals.submit(&self.pool.spawner, renewal, send).await;
        }
        let update = update(address, old, new, change.counter);
        if change.probe.is_some() || raises_fence {
            self.pool.write_slow(update).await
        } else {
            self.pool.write(update).await
        }
    }

    /// Checks the identity and waits for a grant's turn. Fails shortly before the caller would time
    /// out, or an overloaded process would only send grants that are about to be canceled (P26).
    async fn queue_grant<B: Body>(&self, new: &Stored<B>) -> StoreResult<SemaphorePermit<'_>> {
        let ttl = new.body.held_for(new.view.context.now).unwrap_or_default();
        let limit = (ttl / 4).clamp(MIN_GRANT_WAIT, MAX_GRANT_WAIT);
        // Checking during the turn would leave connections idle.
        let (turn, checked) = tokio::join!(
            lenient_timeout(limit, self.granting.acquire()),
            self.identity.check_before_grant()
        );
        checked?;
        turn.ok().and_then(Result::ok).ok_or_else(|| {
            StoreError::unavailable(format!(
                "still queued behind other acquisitions after {limit:?}; \
                 acquire fewer locks at once, or raise `max_connections`"
            ))
        })
    }

    fn notify<B>(&self, address: &Address, old: &Stored<B>, change: &Change) {
        self.poller.wake(Watch::Record(address.id));
        if let (Some(id), Some(CounterChange::Versions { .. })) = (address.counter, change.counter)
        {
            self.poller.wake(Watch::Group(id));
        }
        if old.was_shortened {
            tracing::warn!(
                record = address.name,
                "MySQL's clock was set back; shortening expiries to their TTL"
            );
        }
    }
}

impl<B: Body> Stored<B> {
    fn from_row(row: &Row, view: View, name: &str) -> StoreResult<Self> {
        let mut body: B = decode(row.bytes(7)?, name)?;
        if row.number(6)? != view.generation {
            body.inherit();
        }
        let excess =
            body.times().map(|times| times.clamp_to(view.context.now, view.context.max_ttl));
        Ok(Self {
            body,
            view,
            revision: row.number(5)?,
            counter: Counter { number: row.number(8)?, reports: row.number(9)? },
            has_counter: !row.bytes(8)?.is_empty(),
            was_shortened: excess > Some(STEP_TOLERANCE) && !view.is_read_only,
        })
    }

    fn successor(&self, body: B, change: Option<CounterChange>) -> Self {
        let mut counter = self.counter;
        match change {
            Some(CounterChange::Fence(token)) => counter.number = token,
            Some(CounterChange::Versions { add, .. }) => {
                counter.number += add.number;
                counter.reports += add.reports;
            }
            None => {}
        }
        let revision = micros(self.view.context.now.as_duration()).max(self.revision + 1);
        Self {
            body,
            revision,
            counter,
            has_counter: self.has_counter || change.is_some(),
            was_shortened: false,
            ..*self
        }
    }

    fn held_until(&self) -> Option<u64> {
        let now = self.view.context.now;
        self.body.held_for(now).map(|left| micros((now + left).as_duration()))
    }
}

pub(crate) fn decode<B: Codec + Default>(bytes: &[u8], name: &str) -> StoreResult<B> {
    if bytes.is_empty() {
        return Ok(B::default());
    }
    B::from_bytes(bytes).map_err(|error| {
        StoreError::rejected(format!(
            "cannot read `{}`: {error}; to recover, delete the identity row and then the record",
            excerpt(name)
        ))
    })
}

/// Creates an empty record, or locks the existing one. Unlike a locking read of a missing row, this
/// takes no gap lock.
pub(crate) fn insert_empty(address: &Address, revision: u64) -> Statement {
    let sql = "INSERT INTO {p}_record (id, kind, scope, name, revision) \
        SELECT ?, ?, ?, ?, ? FROM DUAL WHERE {writable} \
        ON DUPLICATE KEY UPDATE revision = revision";
    Statement::new(sql)
        .bytes(address.id)
        .bytes(address.kind)
        .bytes(&address.scope)
        .bytes(&address.name)
        .number(revision)
}

/// Creates a granted lease and its fence, unless the record exists or a later grant may have been
/// cleaned up (K3).
fn insert_lease<B: Body>(address: &Address, new: &Stored<B>, token: u64) -> Statement {
    // The high-water mark is read without a lock, so a very late insert could race with cleanup.
    let deadline = micros((new.view.context.now + LEASE_RETENTION / 2).as_duration());
    Statement::transaction(&format!(
        "INSERT IGNORE INTO {{p}}_record \
         (id, kind, scope, name, revision, generation, held_until, body) \
         SELECT {id}, '{kind}', '', {name}, {revision}, {generation}, {held_until}, {body} \
         FROM {{p}}_identity i WHERE i.id = 1 AND i.generation = {generation} \
         AND i.high_water < {token} AND {{now}} < {deadline} AND {{same_server}} AND {{writable}}; \
         INSERT INTO {{p}}_counter (id, number, reports) \
         SELECT {id}, {token}, {generation} FROM DUAL WHERE ROW_COUNT() = 1",
        id = address.id,
        kind = address.kind,
        name = Hex(address.name.as_bytes()),
        revision = new.revision,
        generation = new.view.generation,
        held_until = new.held_until().unwrap_or(0),
        body = Hex(&new.body.to_bytes()),
    ))
}

fn update<B: Body>(
    address: &Address,
    old: &Stored<B>,
    new: &Stored<B>,
    counter: Option<CounterChange>,
) -> Statement {
    const RECORD_AND_COUNTER: &str = "{p}_record r STRAIGHT_JOIN {p}_counter c ON c.id = ?";
    let id = address.counter.unwrap_or_default();
    let update = match counter {
        None => Statement::new(format!("UPDATE {{p}}_record r SET {SET} WHERE {UNCHANGED}")),
        Some(CounterChange::Fence(token)) => {
            let sql = format!(
                "UPDATE {RECORD_AND_COUNTER} SET c.number = ?, c.reports = ?, {SET} WHERE {UNCHANGED}"
            );
            Statement::new(sql).bytes(id).number(token).number(new.view.generation)
        }
        Some(CounterChange::Versions { add, limit }) => {
            let sql = format!(
                "UPDATE {RECORD_AND_COUNTER} AND c.number <= ? \
                 SET c.number = c.number + ?, c.reports = c.reports + ?, {SET} WHERE {UNCHANGED}"
            );
            Statement::new(sql).bytes(id).number(limit).number(add.number).number(add.reports)
        }
    };
    update
        .number(new.revision)
        .number(new.view.generation)
        .number(new.held_until().unwrap_or(0))
        .bytes(new.body.to_bytes())
        .bytes(address.id)
        .number(old.revision)
        // A delayed write must not revive what has expired since it was read (R2, G1).
        .number(old.held_until().unwrap_or(u64::MAX))
        .number(old.view.generation)
}
