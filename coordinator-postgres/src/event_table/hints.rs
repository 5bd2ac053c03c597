//! Finds out which shards a table's new rows belong to (C11).

use std::collections::BTreeMap;
use std::num::NonZeroU16;
use std::slice;
use std::time::Duration;

use coordinator_core::with_causes;
use tokio::time::Instant;
use tracing::debug;
use uuid::Uuid;

use super::sleep::MAX_IDS_BEHIND;
use super::statement::quoted_name;
use crate::pool::Pool;
use crate::store_error::StoreError;

/// Returns the SQL that claims use for a key's hash. It is null while they use another key, and there
/// is no row if our role can't read the key.
const KEY_HASH: &str = "select {schema}.hint_hash($4::text::uuid, $1::text::regclass, $2, $3) \
    where pg_catalog.has_column_privilege($1::text, $2::text, 'select')";
/// How long that result, or a failure, is remembered. Privileges and column types can change.
const RECHECK_INTERVAL: Duration = Duration::from_secs(10);

/// How a consumer divides the rows among its shards.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Division {
    pub(super) key: String,
    pub(super) count: NonZeroU16,
    /// The ID of the keyspace that holds the shards' records.
    pub(super) records: Uuid,
}

/// A table, as a successful poll has found it.
pub(super) struct PolledTable<'a> {
    pub(super) pool: &'a Pool,
    /// The table, as the application named it.
    pub(super) table: &'a str,
    /// The names of the table's schema and of the table.
    pub(super) names: &'a [String],
    pub(super) column: &'a String,
    pub(super) generation: &'a str,
    pub(super) safe: i64,
    /// The sequence's last value, if it is known.
    pub(super) drawn: Option<i64>,
}

/// The hints for each way in which this process divides a table.
#[derive(Debug, Default)]
pub(super) struct Hints(BTreeMap<Division, Hint>);

impl Hints {
    /// Extends the hints for `divisions` to the table's bound, and forgets the others.
    pub(super) async fn update(&mut self, table: &PolledTable<'_>, divisions: Vec<Division>) {
        self.0.retain(|division, hint| divisions.contains(division) && hint.is_valid_for(table));
        for division in divisions {
            self.0.entry(division).or_insert_with(|| Hint::starting_at(table));
        }
        for (division, hint) in &mut self.0 {
            hint.extend(table, division).await;
        }
    }

    /// Returns whether `shard` seems to have no rows between `position` and the bound.
    pub(super) fn is_empty_after(&self, division: &Division, shard: i32, position: i64) -> bool {
        self.0.get(division).is_some_and(|hint| {
            hint.after <= position && hint.last_ids.get(&shard).is_none_or(|&id| id <= position)
        })
    }
}

/// Which shards have rows with an ID above `after`, and up to `upto`.
#[derive(Debug)]
struct Hint {
    generation: String,
    after: i64,
    upto: i64,
    /// The highest such ID of each shard.
    last_ids: BTreeMap<i32, i64>,
    /// `None` if the key can't be read.
    query: Option<String>,
    recheck_at: Instant,
}

impl Hint {
    fn starting_at(table: &PolledTable<'_>) -> Self {
        Self {
            generation: table.generation.to_owned(),
            after: table.safe,
            upto: table.safe,
            last_ids: BTreeMap::new(),
            query: None,
            recheck_at: Instant::now(),
        }
    }

    /// Returns `false` if IDs may be drawn again, or if there is a backlog, which every shard has
    /// to claim anyway. The bound itself also falls if the newest rows are deleted.
    fn is_valid_for(&self, table: &PolledTable<'_>) -> bool {
        self.generation == table.generation
            && table.drawn.is_none_or(|drawn| drawn >= self.upto)
            && table.safe.saturating_sub(self.upto) < MAX_IDS_BEHIND
    }

    /// If the new rows can't be read, this starts over at the bound, which wakes every shard.
    async fn extend(&mut self, table: &PolledTable<'_>, division: &Division) {
        if self.upto >= table.safe {
            return;
        }
        match self.read(table, division).await {
            Ok(Some(last_ids)) => self.last_ids.extend(last_ids),
            Ok(None) => self.after = table.safe,
            Err(error) => {
                let error = with_causes(&error);
                debug!(table = table.table, error, "cannot read the new keys; waking every shard");
                self.after = table.safe;
                self.query = None;
                self.recheck_at = Instant::now() + RECHECK_INTERVAL;
            }
        }
        self.upto = table.safe;
    }

    async fn read(
        &mut self,
        table: &PolledTable<'_>,
        division: &Division,
    ) -> Result<Option<Vec<(i32, i64)>>, StoreError> {
        if Instant::now() >= self.recheck_at {
            self.query = build_query(table, division).await?;
            self.recheck_at = Instant::now() + RECHECK_INTERVAL;
        }
        let Some(query) = &self.query else {
            return Ok(None);
        };
        let mut last_ids = Vec::new();
        for row in table.pool.rows(query, &[&self.upto, &table.safe]).await? {
            last_ids.push((row.try_get(0)?, row.try_get(1)?));
        }
        Ok(Some(last_ids))
    }
}

/// Returns the query for each shard's highest ID in a range. It divides rows as `shard_filter` does.
async fn build_query(
    table: &PolledTable<'_>,
    division: &Division,
) -> Result<Option<String>, StoreError> {
    let count = i32::from(division.count.get());
    let records = division.records.to_string();
    let rows = table.pool.rows(KEY_HASH, &[&table.table, &division.key, &count, &records]).await?;
    let hash = rows.first().map(|row| row.try_get::<Option<String>>(0)).transpose()?.flatten();
    let id = quoted_name(slice::from_ref(table.column));
    let relation = quoted_name(table.names);
    // The pool would replace this placeholder even inside the key's quoted name.
    Ok(hash.filter(|hash| !hash.contains("{schema}")).map(|hash| {
        format!(
            "select coalesce((({hash})::bigint % {count} + {count}) % {count}, 0)::integer, \
             max({id})::bigint from {relation} where {id} > $1 and {id} <= $2 group by 1"
        )
    }))
}
