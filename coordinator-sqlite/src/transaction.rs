//! The tables, and one transaction on them.

use std::collections::BTreeSet;
use std::fs::File;
use std::io;
use std::time::{Duration, UNIX_EPOCH};

use coordinator_backend_kit::{IDENTITY_RECORD, LEASE_PREFIX, USED_RECORD};
use coordinator_core::BoxError;
use rusqlite::{CachedStatement, Connection};

use crate::notifier::channel;
use crate::run_folder::Mark;

/// "Cord", in the header of the file.
const APPLICATION_ID: i64 = 0x436f_7264;
const SCHEMA: &str = "
    PRAGMA user_version = 1;
    CREATE TABLE state (generation INTEGER, revision INTEGER, began_unused INTEGER, deleted INTEGER) STRICT;
    CREATE TABLE record (name TEXT PRIMARY KEY, revision INTEGER, value BLOB) STRICT;
    CREATE TABLE message (revision INTEGER PRIMARY KEY, written INTEGER, topic TEXT, frame BLOB) STRICT;
    CREATE TRIGGER deleted AFTER DELETE ON message
        BEGIN UPDATE state SET deleted = max(deleted, old.revision); END;
    INSERT INTO state VALUES (0, 0, 0, 0);";
const JOURNAL_RESERVE: u64 = 256 * 1024;
const LEASE_RETENTION_MICROS: u64 = 8 * 24 * 3600 * 1_000_000;

/// Whether the file has no tables yet. Fails unless it is empty or ours.
fn is_empty(connection: &Connection) -> Result<bool, BoxError> {
    let sql = "SELECT *, (SELECT count(*) FROM sqlite_schema) \
               FROM pragma_application_id, pragma_user_version";
    match connection.query_row(sql, (), |row| <(i64, i64, i64)>::try_from(row))? {
        (APPLICATION_ID, 1, _) => Ok(false),
        (0, 0, 0) => Ok(true),
        (APPLICATION_ID, ..) => Err("a newer Coordinator has written it: upgrade this program")?,
        _ => Err("it is the database of another program: give Coordinator a file of its own")?,
    }
}

/// Checks that the file is ours, and creates the tables if it is empty.
pub(crate) fn set_up(connection: &Connection) -> Result<(), BoxError> {
    // Only other programs make SQLite wait.
    connection.busy_timeout(Duration::from_secs(1))?;
    let is_empty = is_empty(connection)?;
    connection.execute_batch(
        "PRAGMA journal_mode = PERSIST; PRAGMA journal_size_limit = 4194304;
         PRAGMA synchronous = FULL",
    )?;
    if is_empty {
        let sql = format!("BEGIN; PRAGMA application_id = {APPLICATION_ID}; {SCHEMA} COMMIT");
        connection.execute_batch(&sql)?;
    }
    Ok(())
}

/// The journal keeps its space, so with this reserve renewals and cleaning go on when the disk is full.
fn reserve_journal(connection: &Connection) -> Option<u64> {
    let path = format!("{}-journal", connection.path()?);
    let mut journal = File::options().append(true).open(path).ok()?;
    let missing = JOURNAL_RESERVE.checked_sub(journal.metadata().ok()?.len())?;
    io::copy(&mut io::Read::take(io::repeat(0), missing), &mut journal).ok()
}

/// Deletes some old rows, and returns whether there may be more. It needs room for its journal, so
/// on a full disk it takes fewer at a time.
pub(crate) fn clean(connection: &Connection) -> bool {
    reserve_journal(connection);
    let leases = "DELETE FROM record WHERE name GLOB ? || '*' AND revision < ?";
    // Not by revisions: they stay ahead for as long as the clock once was, and the disk would fill.
    let messages = "DELETE FROM message WHERE abs(unixepoch() - written) > 60 \
                    AND revision IN (SELECT revision FROM message ORDER BY revision LIMIT ?)";
    for limit in [4096, 256, 16, 1] {
        match connection.execute(messages, [limit]) {
            Ok(count) if count == limit => return true,
            Err(error) if error.sqlite_error_code() == Some(rusqlite::ErrorCode::DiskFull) => {}
            Ok(_) | Err(_) => break,
        }
    }
    let oldest = now().saturating_sub(LEASE_RETENTION_MICROS);
    drop(connection.execute(leases, (LEASE_PREFIX, oldest)));
    false
}

fn now() -> u64 {
    u64::try_from(UNIX_EPOCH.elapsed().unwrap_or_default().as_micros()).unwrap_or(0)
}

pub(crate) struct Transaction<'a> {
    sql: rusqlite::Transaction<'a>,
    /// Changes when the file is created or replaced. Zero in a new file.
    pub(crate) generation: u64,
    /// Whether no process was running when this generation began (I5).
    pub(crate) began_unused: bool,
    /// Numbers all writes. It is at least the clock in microseconds, so it tells a row's age, too.
    pub(crate) revision: u64,
    stored_revision: u64,
    /// The highest revision of a deleted message.
    pub(crate) deleted: u64,
    /// The channels whose waiters must be woken.
    pub(crate) changed: BTreeSet<u64>,
}

impl<'a> Transaction<'a> {
    pub(crate) fn begin(connection: &'a mut Connection) -> rusqlite::Result<Self> {
        let sql = connection.transaction()?;
        let (generation, revision, began_unused, deleted) = sql
            .prepare_cached("SELECT * FROM state")?
            .query_row((), |row| row.try_into())?;
        Ok(Self {
            sql,
            generation,
            began_unused,
            revision,
            stored_revision: revision,
            deleted,
            changed: BTreeSet::new(),
        })
    }

    pub(crate) fn prepare(&self, sql: &str) -> rusqlite::Result<CachedStatement<'_>> {
        self.sql.prepare_cached(sql)
    }

    /// Whether this is another file than that of the last commit, or an older copy.
    pub(crate) fn is_replaced(&self, (generation, revision): Mark) -> bool {
        generation == 0 || self.generation != generation || self.revision < revision
    }

    /// Numbers a write to a record or topic.
    pub(crate) fn next_revision(&mut self, name: &str) -> u64 {
        self.changed.insert(channel(name));
        self.revision = (self.revision + 1).max(now());
        self.revision
    }

    /// Declares that writes up to the revision `lost` may be missing (I1).
    pub(crate) fn begin_generation(&mut self, lost: u64, is_unused: bool) -> rusqlite::Result<()> {
        self.revision = self.revision.max(lost);
        (self.generation, self.began_unused) = (self.next_revision(IDENTITY_RECORD), is_unused);
        let sql = &self.sql;
        let names = (IDENTITY_RECORD, USED_RECORD);
        sql.execute("DELETE FROM record WHERE name IN (?, ?)", names)?;
        if !is_unused {
            // A process that is just connecting may have found the former file unused.
            sql.execute("INSERT INTO record VALUES (?, 0, x'')", [USED_RECORD])?;
        }
        // A swap that was prepared before the loss must fail.
        sql.execute("UPDATE record SET revision = ?", [self.revision])?;
        sql.execute_batch("DELETE FROM message")
    }

    pub(crate) fn commit(self) -> rusqlite::Result<()> {
        if self.revision != self.stored_revision {
            let sql = "UPDATE state SET generation = ?, revision = ?, began_unused = ?";
            let state = (self.generation, self.revision, self.began_unused);
            self.prepare(sql)?.execute(state)?;
        }
        self.sql.commit()
    }
}
