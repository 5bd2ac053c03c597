//! Remembers the rows that this process relies on, to check that a lossless store still has them
//! after a restart or failover (I10).
//!
//! MySQL has no write position that every user can read on every server, so each row's revision
//! serves as one. A row that was rewritten under the new identity proves nothing.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use coordinator_backend_kit::{Mutex, StoreError};
use tokio::time::Instant;

use crate::address::Id;
use crate::error::StoreResult;
use crate::pool::Pool;
use crate::statement::Statement;

/// The maximum number of IDs per query.
const CHUNK: usize = 1000;

#[derive(Default)]
pub(crate) struct Evidence(Mutex<State>);

#[derive(Default)]
struct State {
    rows: BTreeMap<Id, RequiredRow>,
    /// The generation that was last checked or accepted.
    generation: u64,
}

#[derive(Clone)]
struct RequiredRow {
    revision: u64,
    /// When this process stops relying on the row.
    until: Instant,
}

/// The generation and revision at which a row was read or written.
#[derive(Clone, Copy)]
pub(crate) struct RowVersion {
    pub(crate) generation: u64,
    pub(crate) revision: u64,
}

impl Evidence {
    /// Remembers a row for `duration`. Fails if its generation was replaced while the response was
    /// in flight, because the check may have run without this row.
    pub(crate) fn add(
        &self,
        id: Id,
        RowVersion { generation, revision }: RowVersion,
        duration: Duration,
    ) -> StoreResult<()> {
        let mut state = self.0.lock();
        if generation < state.generation {
            return Err(StoreError::indeterminate(
                "the store's identity changed during the request",
            ));
        }
        let row = state.rows.entry(id).or_insert(RequiredRow { revision, until: Instant::now() });
        row.revision = row.revision.max(revision);
        row.until = row.until.max(Instant::now() + duration);
        Ok(())
    }

    pub(crate) fn remove(&self, id: Id) {
        self.0.lock().rows.remove(&id);
    }

    /// Returns whether this process relies on any row.
    pub(crate) fn is_in_use(&self) -> bool {
        let now = Instant::now();
        self.0.lock().rows.values().any(|row| row.until > now)
    }

    /// Forgets expired rows, and stops accepting rows from before `generation`.
    pub(crate) fn advance(&self, generation: u64) {
        let mut state = self.0.lock();
        let now = Instant::now();
        state.generation = generation;
        state.rows.retain(|_, row| row.until > now);
    }

    /// Returns whether the store inherited every row from the generation `predecessor`.
    pub(crate) async fn is_intact(&self, pool: &Arc<Pool>, predecessor: u64) -> StoreResult<bool> {
        let rows = self.0.lock().rows.clone();
        let ids: Vec<_> = rows.keys().copied().collect();
        let mut intact = 0;
        for chunk in ids.chunks(CHUNK) {
            let select = Statement::new(format!(
                "SELECT id, revision FROM {{p}}_record WHERE generation <= {predecessor} \
                 AND id IN ({})",
                Id::list(chunk.iter().copied())
            ));
            for row in pool.read(select).await? {
                let id = Id::from_bytes(row.bytes(0)?)?;
                let revision = row.number(1)?;
                if rows.get(&id).is_some_and(|required| required.revision <= revision) {
                    intact += 1;
                }
            }
        }
        Ok(intact == rows.len())
    }
}
