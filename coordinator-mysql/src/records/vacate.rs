//! Vacates many leases with one statement (Q8).

use coordinator_core::rules::{Codec as _, LEASE_RETENTION, LeaseRecord};
use coordinator_core::{FencingToken, Key, Moment};

use super::many::values;
use super::{Records, Stored};
use crate::address::{Address, LEASE};
use crate::error::{Class, StoreResult};
use crate::identity::View;
use crate::pool::Priority;
use crate::statement::{Hex, Statement, micros};

const COLUMNS: &str = "x'' id, x'' name, 0 old_revision, 0 revision, 0 token, x'' body";

/// The leases to write, by their position among the keys, as rows of [`COLUMNS`].
type Rows = Vec<(usize, String)>;

impl Records {
    /// Vacates the keys whose `leases`, read from one snapshot, are released or unknown.
    pub(crate) async fn vacate(
        &self,
        keys: &[Key],
        leases: Vec<Option<Stored<LeaseRecord>>>,
    ) -> StoreResult<Vec<bool>> {
        let mut vacated = vec![false; keys.len()];
        let Some(view) = leases.iter().flatten().next().map(|lease| lease.view) else {
            return Ok(vacated);
        };
        let mut unknown = Rows::new();
        let mut released = Rows::new();
        for (position, (key, old)) in keys.iter().zip(leases).enumerate() {
            let Some(old) = old else { continue };
            match (old.revision, old.has_counter, row(key, &old)) {
                (0, false, Some(row)) => unknown.push((position, row)),
                (1.., true, Some(row)) => released.push((position, row)),
                _ => {}
            }
        }

        self.identity.check_before_grant().await?;
        let statements = [(insert(&unknown, view), unknown), (update(&released, view), released)];
        for (statement, rows) in statements.into_iter().filter(|(_, rows)| !rows.is_empty()) {
            // Each lease has a record and a fence. If any is missed, the caller acquires them all.
            let is_complete = match Priority::Slow.scope(self.pool.write_rows(statement)).await {
                Ok(written) => written == 2 * rows.len() as u64,
                Err(error) if Class::of(&error) == Some(Class::Conflict) => false,
                Err(error) => return Err(error),
            };
            for (position, _) in rows {
                vacated[position] = is_complete;
            }
        }
        Ok(vacated)
    }
}

fn row(key: &Key, old: &Stored<LeaseRecord>) -> Option<String> {
    // A holder that didn't release its lease may be frozen in a transaction.
    if old.body.holder(Moment::ZERO).is_some() {
        return None;
    }
    let floor = FencingToken::new(old.counter.number).max(old.view.high_water);
    let mut lease = old.body.clone();
    if !lease.vacate(floor, old.view.context) {
        return None;
    }

    let address = Address::lease(key);
    let new = old.successor(lease, None);
    let id = address.id;
    let name = Hex(address.name.as_bytes());
    let token = new.body.token().get();
    let body = new.body.to_bytes();
    Some(format!("{id},{name},{},{},{token},{}", old.revision, new.revision, Hex(&body)))
}

/// Creates the rows as a first grant does, so that the high-water mark rejects a delayed write (K3).
fn insert(rows: &Rows, view: View) -> Statement {
    let count = rows.len();
    let generation = view.generation;
    let rows = values(COLUMNS, rows.iter().map(|(_, row)| row.clone()));
    let deadline = micros((view.context.now + LEASE_RETENTION / 2).as_duration());
    Statement::transaction(&format!(
        "INSERT IGNORE INTO {{p}}_record (id, kind, scope, name, revision, generation, body) \
         SELECT v.id, '{LEASE}', '', v.name, v.revision, {generation}, v.body \
         FROM {{p}}_identity i, {rows} v WHERE i.id = 1 AND i.generation = {generation} \
         AND i.high_water < v.token AND {{now}} < {deadline} AND {{same_server}} AND {{writable}}; \
         INSERT IGNORE INTO {{p}}_counter (id, number, reports) \
         SELECT v.id, v.token, {generation} FROM {rows} v WHERE ROW_COUNT() = {count}"
    ))
}

fn update(rows: &Rows, view: View) -> Statement {
    let rows = values(COLUMNS, rows.iter().map(|(_, row)| row.clone()));
    let generation = view.generation;
    Statement::new(format!(
        "UPDATE {rows} v STRAIGHT_JOIN {{p}}_record r FORCE INDEX (PRIMARY) ON r.id = v.id \
         STRAIGHT_JOIN {{p}}_counter c FORCE INDEX (PRIMARY) ON c.id = v.id \
         SET c.number = v.token, c.reports = {generation}, r.revision = v.revision, \
         r.generation = {generation}, r.body = v.body \
         WHERE r.revision = v.old_revision AND {{writable}} AND EXISTS (SELECT 1 \
         FROM {{p}}_identity i WHERE i.id = 1 AND i.generation = {generation} AND {{same_server}})"
    ))
}
