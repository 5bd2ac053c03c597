//! Reads or replaces many records with one statement (P26).

use std::collections::BTreeSet;
use std::sync::Arc;

use coordinator_backend_kit::StoreError;
use coordinator_core::{Bytes, ErrorKind};

use super::{Body, COLUMNS, Records, Stored};
use crate::address::{Address, Id};
use crate::error::{ServerError, StoreResult};
use crate::identity::HEADER;
use crate::pool::Pool;
use crate::statement::{Hex, Statement};

/// The error that `NOWAIT` would have returned for a row that `SKIP LOCKED` skipped.
const ER_LOCK_NOWAIT: u16 = 3572;

impl Records {
    /// Reads records from one snapshot, in order. A corrupt one doesn't affect the others.
    pub(crate) async fn read_many<B: Body>(
        &self,
        addresses: &[Address],
    ) -> StoreResult<Vec<StoreResult<Stored<B>>>> {
        match addresses {
            [] => return Ok(Vec::new()),
            [address] => return Ok(vec![self.read(address).await]),
            _ => {}
        }
        let row = |(position, address): (usize, &Address)| {
            format!("{position},{},{}", address.id, address.counter.unwrap_or_default())
        };
        let wanted = values("0 n, x'' id, x'' counter", addresses.iter().enumerate().map(row));
        let select = Statement::new(format!(
            "SELECT {HEADER}, {COLUMNS}, v.n FROM {{p}}_identity i JOIN {wanted} v \
             LEFT JOIN {{p}}_counter c ON c.id = v.counter \
             LEFT JOIN {{p}}_record r ON r.id = v.id WHERE i.id = 1"
        ));

        let (view, mut rows) = self.identity.read(select).await?;
        rows.sort_by_cached_key(|row| row.number(10).ok());
        let positions = rows.iter().map(|row| row.number(10).ok());
        if !positions.eq((0..addresses.len() as u64).map(Some)) {
            return Err(StoreError::unavailable("the response is missing rows"));
        }
        Ok(rows
            .iter()
            .zip(addresses)
            .map(|(row, address)| Stored::from_row(row, view, &address.name))
            .collect())
    }
}

/// A compare-and-swap of an existing record that leaves its counter alone.
pub(crate) struct Replacement {
    id: Id,
    generation: u64,
    old_revision: u64,
    /// A delayed write must not revive what has expired since it was read (R2).
    deadline: u64,
    revision: u64,
    held_until: u64,
    body: Bytes,
}

impl Replacement {
    pub(super) fn new<B: Body>(id: Id, old: &Stored<B>, new: &Stored<B>) -> Self {
        Self {
            id,
            generation: old.view.generation,
            old_revision: old.revision,
            deadline: old.held_until().unwrap_or(i64::MAX.cast_unsigned()),
            revision: new.revision,
            held_until: new.held_until().unwrap_or(0),
            body: new.body.to_bytes(),
        }
    }
}

/// Returns whether each record was replaced, or a conflict if its row is locked. The statement never
/// waits for a row lock.
///
/// A record that another process overwrites at once may be reported as not replaced, so the
/// requests must be safe to repeat.
pub(super) async fn replace_many(
    pool: Arc<Pool>,
    replacements: Vec<Replacement>,
) -> StoreResult<Vec<StoreResult<bool>>> {
    let mut results = vec![Ok(false); replacements.len()];
    // The statement checks one generation, and writes each row once. Other requests start over.
    let generation =
        replacements.iter().map(|replacement| replacement.generation).max().unwrap_or_default();
    let mut ids = BTreeSet::new();
    let included: Vec<_> = replacements
        .iter()
        .enumerate()
        .filter(|(_, replacement)| {
            replacement.generation == generation && ids.insert(replacement.id)
        })
        .collect();

    let matched = pool.write_rows(update(&included, generation)).await?;
    // `SELECT INTO` counts as one row.
    let is_complete = matched == included.len() as u64 + 1;
    let locked = ServerError::new(ER_LOCK_NOWAIT, "the row is locked".to_owned())
        .classify(ErrorKind::Unavailable);
    for &(position, _) in &included {
        results[position] = if is_complete { Ok(true) } else { Err(locked.clone()) };
    }
    if !is_complete {
        let unlocked = find_replaced(&pool, &included).await.map_err(StoreError::indeterminate)?;
        // Otherwise, a row holds an identical write from another batch, which may not be durable yet.
        let replaced = unlocked.iter().filter(|row| row.is_replaced).count();
        let are_ours = (replaced as u64) < matched;
        for UnlockedRow { position, is_replaced } in unlocked {
            if let Some(result) = results.get_mut(position) {
                *result = Ok(is_replaced && are_ours);
            }
        }
    }
    Ok(results)
}

/// `UPDATE` has no `SKIP LOCKED`, so a derived table locks the rows, and its `LIMIT` keeps the
/// optimizer from merging it.
///
/// The identity is read first, because a multi-table `UPDATE` would lock its row. The bodies are
/// sent with that read, because MariaDB copies the text of each write to its binary log.
fn update(replacements: &[(usize, &Replacement)], generation: u64) -> Statement {
    let mut bodies = Vec::new();
    let row = |(_, replacement): &(usize, &Replacement)| {
        let Replacement { id, old_revision, deadline, revision, held_until, body, .. } =
            replacement;
        let start = bodies.len() + 1;
        let size = body.len();
        bodies.extend_from_slice(body);
        format!("{id},{old_revision},{deadline},{revision},{held_until},{start},{size}")
    };
    let rows = values(
        "x'' id, 0 old_revision, 0 deadline, 0 revision, 0 held_until, 0 start, 0 size",
        replacements.iter().map(row),
    );
    let bodies = Hex(&bodies);
    let count = replacements.len();
    Statement::new(format!(
        "SELECT COUNT(*), {bodies} INTO @coordinator_is_current, @coordinator_bodies \
         FROM {{p}}_identity i WHERE i.id = 1 AND i.generation = {generation} AND {{same_server}}; \
         UPDATE (SELECT v.* FROM {rows} v STRAIGHT_JOIN {{p}}_record l FORCE INDEX (PRIMARY) \
         ON l.id = v.id LIMIT {count} FOR UPDATE SKIP LOCKED) v \
         STRAIGHT_JOIN {{p}}_record r FORCE INDEX (PRIMARY) ON r.id = v.id \
         SET r.revision = v.revision, r.generation = {generation}, r.held_until = v.held_until, \
         r.body = SUBSTRING(@coordinator_bodies, v.start, v.size) \
         WHERE r.revision = v.old_revision AND {{now}} < v.deadline \
         AND @coordinator_is_current AND {{writable}}"
    ))
}

struct UnlockedRow {
    /// The row's position in the batch.
    position: usize,
    is_replaced: bool,
}

/// Returns each row that isn't locked, and whether it holds its replacement.
async fn find_replaced(
    pool: &Arc<Pool>,
    replacements: &[(usize, &Replacement)],
) -> StoreResult<Vec<UnlockedRow>> {
    let row = |(position, replacement): &(usize, &Replacement)| {
        let Replacement { id, revision, generation, body, .. } = replacement;
        format!("{position},{id},{revision},{generation},{}", Hex(body))
    };
    let rows =
        values("0 n, x'' id, 0 revision, 0 generation, x'' body", replacements.iter().map(row));
    let select = Statement::new(format!(
        "SELECT v.n, r.revision = v.revision AND r.generation = v.generation AND r.body = v.body \
         FROM {rows} v STRAIGHT_JOIN {{p}}_record r FORCE INDEX (PRIMARY) ON r.id = v.id \
         FOR UPDATE SKIP LOCKED"
    ));
    let mut unlocked = Vec::new();
    for row in pool.read(select).await? {
        let position = row.number(0)?.try_into().map_err(StoreError::rejected)?;
        unlocked.push(UnlockedRow { position, is_replaced: row.number(1)? == 1 });
    }
    Ok(unlocked)
}

/// Builds a derived table from rows of literals. MySQL and MariaDB disagree on the syntax of
/// `VALUES`, so this is a union whose first, empty member names the `columns`.
pub(super) fn values(columns: &str, rows: impl Iterator<Item = String>) -> String {
    let mut sql = format!("(SELECT {columns} FROM DUAL WHERE FALSE");
    for row in rows {
        sql.push_str(" UNION ALL SELECT ");
        sql.push_str(&row);
    }
    sql + ")"
}
