//! Detects an application that keeps its own tables in Coordinator's file.

use std::sync::atomic::{AtomicBool, Ordering};

use rusqlite::{Connection, OptionalExtension as _};

static IS_REJECTED: AtomicBool = AtomicBool::new(false);

/// Any table that a later version adds must start with `coordinator_`.
const FOREIGN_TABLE: &str = "
    SELECT name FROM sqlite_schema WHERE type = 'table' AND name NOT IN ('state', 'record', 'message')
        AND name NOT GLOB 'sqlite_*' AND name NOT GLOB 'held_lease*' AND name NOT GLOB 'coordinator_*'";

/// Makes this process's backends fail permanently once they find another program's table.
///
/// Call this before connecting if the process may contain a second copy of SQLite, as Python does.
/// Two copies can't see each other's locks, so they corrupt a file that they both write to.
pub fn reject_shared_files() {
    IS_REJECTED.store(true, Ordering::Relaxed);
}

#[derive(Debug, Clone, thiserror::Error)]
#[error(
    "it contains another program's table `{0}`, and sharing the file can corrupt it; use a \
     separate file for Coordinator"
)]
pub(crate) struct SharedFile(String);

pub(crate) fn detect(connection: &Connection) -> rusqlite::Result<Option<SharedFile>> {
    if !IS_REJECTED.load(Ordering::Relaxed) {
        return Ok(None);
    }
    let mut select = connection.prepare_cached(FOREIGN_TABLE)?;
    select.query_row((), |row| row.get(0).map(SharedFile)).optional()
}
