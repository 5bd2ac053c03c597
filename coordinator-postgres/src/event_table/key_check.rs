//! Warns about a key column whose equal values can have different hashes. A claim only accepts one if
//! the keyspace already has positions for it (C12).

use std::collections::BTreeSet;

use coordinator_backend_kit::Mutex;
use tracing::warn;

use crate::pool::Pool;

const COMPARES_LOOSELY: &str = "select pg_catalog.quote_ident(a.attname) \
    from pg_catalog.pg_attribute as a \
    join pg_catalog.pg_collation as c on c.oid = a.attcollation \
    where a.attrelid = pg_catalog.to_regclass($1::text) and a.attname = $2::text \
        and not c.collisdeterministic";

/// The key columns of one table that have been checked.
#[derive(Debug, Default)]
pub(super) struct CheckedKeys(Mutex<BTreeSet<String>>);

impl CheckedKeys {
    /// Warns at most once for each key. If the query fails, the next loop to start tries again.
    pub(super) async fn check(&self, pool: &Pool, table: &str, key: &str) {
        if self.0.lock().contains(key) {
            return;
        }
        let Ok(rows) = pool.rows(COMPARES_LOOSELY, &[&table, &key]).await else {
            return;
        };
        let is_first = self.0.lock().insert(key.to_owned());
        if is_first && let Some(Ok(column)) = rows.first().map(|row| row.try_get::<String>(0)) {
            warn!(
                table,
                key,
                "the key has a nondeterministic collation, so equal keys that are spelled \
                 differently can go to different shards and be handled out of order; replace `key` \
                 with an `expression` such as \
                 `get_byte(sha256(convert_to(lower({column}::text), 'UTF8')), 0)`"
            );
        }
    }
}
