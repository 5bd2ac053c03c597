//! Opens a connection, checks that the file belongs to Coordinator, configures it, and creates any
//! missing tables.

use std::path::Path;
use std::time::Duration;

use coordinator_core::BoxError;
use rusqlite::{Connection, ErrorCode, OpenFlags};

use crate::held_leases;
use crate::ownership::{open_existing, sibling};

/// "Cord" in ASCII, stored in the file header.
const APPLICATION_ID: i64 = 0x436f_7264;
/// A generation of 0 marks the file as new or replaced.
const SCHEMA: &str = "
    PRAGMA user_version = 1;
    CREATE TABLE IF NOT EXISTS state (generation INTEGER, revision INTEGER, began_unused INTEGER, deleted INTEGER) STRICT;
    CREATE TABLE IF NOT EXISTS record (name TEXT PRIMARY KEY, revision INTEGER, value BLOB) STRICT;
    CREATE TABLE IF NOT EXISTS message (revision INTEGER PRIMARY KEY, written INTEGER, topic TEXT, frame BLOB) STRICT;
    CREATE TRIGGER IF NOT EXISTS deleted AFTER DELETE ON message
        BEGIN UPDATE state SET deleted = max(deleted, old.revision); END;
    INSERT INTO state SELECT 0, 0, 0, 0 WHERE NOT EXISTS (SELECT * FROM state);
    UPDATE state SET generation = 0;";
/// The number of tables and triggers in [`SCHEMA`].
const OBJECTS: u32 = 4;
const INSPECT: &str = "
    SELECT application_id, user_version, page_count,
        (SELECT count(*) FROM sqlite_schema WHERE name NOT GLOB 'sqlite_*' AND name NOT GLOB 'held_lease*'),
        (SELECT count(*) FROM sqlite_schema WHERE name IN ('state', 'record', 'message', 'deleted')),
        EXISTS (SELECT * FROM sqlite_schema WHERE name = 'state' AND sql LIKE '%began_unused%')
    FROM pragma_application_id, pragma_user_version, pragma_page_count";
/// A commit writes at least three pages to both the journal and the database. At this size, they
/// share one disk block. Existing files keep their page size.
const PAGE_SIZE: u32 = 1024;
const SETTINGS: &str = "
    PRAGMA journal_size_limit = 1048576; PRAGMA synchronous = FULL; PRAGMA temp_store = MEMORY";
/// On macOS, a plain `fsync` leaves data in the drive's cache. Every connection needs this before
/// its first read, which may roll back a crashed process's transaction.
const FULL_FLUSH: &str = "PRAGMA fullfsync = ON; PRAGMA checkpoint_fullfsync = ON";
const QUERY_ONLY: &str = "PRAGMA query_only = ON";
/// SQLite's busy timeout, which only applies to contention with other programs.
const BUSY_TIMEOUT: Duration = Duration::from_secs(1);
pub(crate) const FOREIGN: &str =
    "the database belongs to another program; use a separate file for Coordinator";

#[derive(Debug, PartialEq, Eq)]
enum Contents {
    Complete,
    /// An empty file, a restored SQL dump, or a Coordinator database whose tables were dropped or
    /// emptied.
    Incomplete,
    /// Another program has initialized the file, but has not created any tables.
    NoTables,
    Foreign,
    Newer,
}

/// The row that [`INSPECT`] returns.
struct Summary {
    application_id: i64,
    version: i64,
    pages: u32,
    /// The number of schema objects, excluding those of SQLite and of `held_leases`.
    objects: u32,
    /// The number of schema objects that have a name from [`SCHEMA`].
    known_objects: u32,
    has_our_state_table: bool,
}

/// Classifies a database by its header and its schema.
fn inspect(connection: &Connection) -> rusqlite::Result<Contents> {
    let summary = connection.query_row(INSPECT, (), |row| {
        Ok(Summary {
            application_id: row.get(0)?,
            version: row.get(1)?,
            pages: row.get(2)?,
            objects: row.get(3)?,
            known_objects: row.get(4)?,
            has_our_state_table: row.get(5)?,
        })
    })?;
    let has_state = || connection.prepare("SELECT * FROM state")?.exists(());
    let has_all_objects = summary.known_objects == OBJECTS;
    // A dump omits the application ID and the version.
    let is_dump = has_all_objects && summary.objects == OBJECTS && summary.has_our_state_table;
    Ok(match (summary.application_id, summary.version) {
        (APPLICATION_ID, 1) if has_all_objects && has_state()? => Contents::Complete,
        (APPLICATION_ID, 1) => Contents::Incomplete,
        (APPLICATION_ID, _) => Contents::Newer,
        (0, 0) if summary.pages == 0 || is_dump => Contents::Incomplete,
        (0, 0) if summary.objects == 0 => Contents::NoTables,
        _ => Contents::Foreign,
    })
}

/// Returns whether the file definitely belongs to another program.
pub(crate) fn is_foreign(path: &Path) -> bool {
    let contents = connect(path).and_then(|connection| inspect(&connection));
    matches!(contents, Ok(Contents::NoTables | Contents::Foreign))
}

/// Opens and initializes the database. `was_ours` means that Coordinator has used this path before.
/// Only then is a database without tables treated as a replacement rather than another
/// application's new database.
pub(crate) fn open(path: &Path, was_ours: bool) -> Result<Connection, BoxError> {
    if cfg!(windows) && was_ours {
        discard_orphaned_journal(path).ok();
    }
    let connection = connect(path)?;
    let is_complete = is_complete(&connection, was_ours)?;
    if !is_complete {
        connection.pragma_update(None, "page_size", PAGE_SIZE)?;
    }
    connection.execute_batch(SETTINGS)?;
    use_rollback_journal(&connection)?;
    if !is_complete {
        let sql = format!("BEGIN; PRAGMA application_id = {APPLICATION_ID}; {SCHEMA} COMMIT");
        connection.execute_batch(&sql)?;
    }
    held_leases::create(&connection)?;
    Ok(connection)
}

/// Empties the journal of a database that has been emptied. SQLite would try to delete it before each
/// statement, which takes over a second to fail on Windows while another process has it open.
fn discard_orphaned_journal(path: &Path) -> std::io::Result<()> {
    if path.metadata()?.len() == 0 {
        open_existing(&sibling(path, "-journal"))?.set_len(0)?;
    }
    Ok(())
}

/// Like [`open`], but creates and changes nothing. Returns `None` if the file has no records to read.
pub(crate) fn open_for_reading(
    path: &Path,
    was_ours: bool,
) -> Result<Option<Connection>, BoxError> {
    let is_empty = match path.metadata() {
        Ok(metadata) => metadata.len() == 0,
        Err(error) => error.kind() == std::io::ErrorKind::NotFound,
    };
    if is_empty {
        return Ok(None);
    }
    // After a crash, SQLite needs write access to roll back the unfinished transaction. It opens a
    // write-protected file read-only.
    let flags = OpenFlags::default().difference(OpenFlags::SQLITE_OPEN_CREATE);
    let connection = connect_with(path, flags)?;
    connection.execute_batch(QUERY_ONLY)?;
    let has_records = is_complete(&connection, was_ours)?
        || connection
            .prepare("SELECT * FROM state, record")
            .and_then(|mut select| select.exists(()))
            .unwrap_or(false);
    Ok(has_records.then_some(connection))
}

/// Returns a read-only database in memory, which stands in for a file without records.
pub(crate) fn empty() -> rusqlite::Result<Connection> {
    let connection = Connection::open_in_memory()?;
    connection.execute_batch(&format!("{SCHEMA} {QUERY_ONLY}"))?;
    Ok(connection)
}

/// Returns whether the file has all of its tables. Fails if it isn't ours to use.
fn is_complete(connection: &Connection, was_ours: bool) -> Result<bool, BoxError> {
    match inspect(connection)? {
        Contents::Complete => Ok(true),
        Contents::Incomplete => Ok(false),
        Contents::NoTables if was_ours => Ok(false),
        Contents::NoTables | Contents::Foreign => Err(FOREIGN.into()),
        Contents::Newer => {
            Err("the database was written by a newer version of Coordinator; upgrade to use it"
                .into())
        }
    }
}

fn connect(path: &Path) -> rusqlite::Result<Connection> {
    connect_with(path, OpenFlags::default())
}

fn connect_with(path: &Path, flags: OpenFlags) -> rusqlite::Result<Connection> {
    let connection = Connection::open_with_flags(path, flags)?;
    connection.busy_timeout(BUSY_TIMEOUT)?;
    connection.execute_batch(FULL_FLUSH)?;
    Ok(connection)
}

/// Switches to the rollback journal. A file in WAL mode stays in that mode if any other connection
/// is open.
fn use_rollback_journal(connection: &Connection) -> rusqlite::Result<()> {
    let is_wal = is_wal(connection)?;
    if is_wal {
        connection.busy_timeout(Duration::ZERO)?;
    }
    match connection.execute_batch("PRAGMA journal_mode = PERSIST") {
        Err(error) if is_wal && error.sqlite_error_code() == Some(ErrorCode::DatabaseBusy) => {}
        switched => switched?,
    }
    connection.busy_timeout(BUSY_TIMEOUT)
}

/// Returns whether the file was in WAL mode when this connection last read it.
pub(crate) fn is_wal(connection: &Connection) -> rusqlite::Result<bool> {
    connection.query_row("PRAGMA journal_mode", (), |row| Ok(row.get_ref(0)?.as_str()? == "wal"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commits_are_small_and_flush_the_drive_cache() {
        let folder = tempfile::tempdir().unwrap();
        let connection = open(&folder.path().join("db"), false).unwrap();
        for (pragma, expected) in
            [("page_size", 1024), ("synchronous", 2), ("fullfsync", 1), ("checkpoint_fullfsync", 1)]
        {
            let value = connection.pragma_query_value(None, pragma, |row| row.get(0));
            assert_eq!(value, Ok(expected), "{pragma}");
        }
    }

    #[test]
    fn connections_that_only_read_flush_the_drive_cache_after_a_rollback() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("db");
        drop(open(&path, false).unwrap());
        let reader = open_for_reading(&path, true).unwrap().unwrap();
        for connection in [reader, connect(&path).unwrap()] {
            let value = connection.pragma_query_value(None, "fullfsync", |row| row.get(0));
            assert_eq!(value, Ok(1));
        }
    }
}
