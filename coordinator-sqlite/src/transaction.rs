//! A transaction that tracks revisions and pending notifications.

use std::collections::BTreeSet;
use std::time::Duration;

use coordinator_backend_kit::{IDENTITY_RECORD, USED_RECORD};
use rusqlite::{CachedStatement, Connection, OptionalExtension as _};

use crate::clock::{MessageClock, wall_micros};
use crate::notifier::channel;
use crate::run_folder::Mark;
use crate::unsigned::{signed, unsigned};

pub(crate) struct Transaction<'a> {
    sql: rusqlite::Transaction<'a>,
    /// The file's generation, which changes when the file is created or replaced. It is zero in a
    /// new file.
    pub(crate) generation: u64,
    /// Whether no process was running when this generation began (I5).
    pub(crate) began_unused: bool,
    /// The current revision, which increases with every write. It is at least the wall clock time
    /// in microseconds, so it also indicates a row's age.
    pub(crate) revision: u64,
    stored_revision: u64,
    /// The highest revision of a deleted message.
    pub(crate) deleted_revision: u64,
    /// The channels whose waiters must be woken.
    pub(crate) changed_channels: BTreeSet<u64>,
    /// Whether records were deleted, which may allow the file to shrink.
    pub(crate) has_freed_space: bool,
    pub(crate) message_clock: MessageClock,
    /// Whether the identity record is still in the file, although the next writer will delete it.
    pub(crate) is_identity_stale: bool,
}

impl<'a> Transaction<'a> {
    pub(crate) fn begin(
        connection: &'a mut Connection,
        message_clock: MessageClock,
    ) -> rusqlite::Result<Self> {
        let sql = connection.transaction()?;
        let (generation, revision, began_unused, deleted_revision) =
            sql.prepare_cached("SELECT * FROM state")?.query_row((), |row| {
                let number = |column| unsigned(row, column);
                Ok((number(0)?, number(1)?, row.get(2)?, number(3)?))
            })?;
        Ok(Self {
            sql,
            generation,
            began_unused,
            revision,
            stored_revision: revision,
            deleted_revision,
            changed_channels: BTreeSet::new(),
            has_freed_space: false,
            message_clock,
            is_identity_stale: false,
        })
    }

    pub(crate) fn prepare(&self, sql: &str) -> rusqlite::Result<CachedStatement<'_>> {
        self.sql.prepare_cached(sql)
    }

    /// Returns the current generation and revision.
    pub(crate) fn mark(&self) -> Mark {
        Mark { generation: self.generation, revision: self.revision }
    }

    /// Returns whether the file was replaced or rolled back since the given commit.
    pub(crate) fn is_replaced(&self, Mark { generation, revision }: Mark) -> bool {
        generation == 0 || self.generation != generation || self.revision < revision
    }

    /// Returns whether a missing identity is harmless because no process can hold a lost lease
    /// (I5). After the first write, a missing identity means that the table was emptied.
    pub(crate) fn is_new(&self) -> bool {
        self.began_unused && self.revision == self.generation
    }

    /// Reads `max_ttl` from the identity record.
    pub(crate) fn stored_max_ttl(&self) -> rusqlite::Result<Option<Duration>> {
        let sql = "SELECT CAST(value AS TEXT) ->> 'max_ttl' FROM record \
                   WHERE name = ? AND json_valid(CAST(value AS TEXT))";
        let micros = self
            .sql
            .query_row(sql, [IDENTITY_RECORD], |row| Ok(unsigned(row, 0).ok()))
            .optional()?;
        Ok(micros.flatten().map(Duration::from_micros))
    }

    /// Allocates a revision for a write to a record or topic.
    pub(crate) fn next_revision(&mut self, name: &str) -> u64 {
        self.changed_channels.insert(channel(name));
        self.revision = (self.revision + 1).max(wall_micros());
        self.revision
    }

    /// Records that writes up to revision `lost` may be missing (I1).
    pub(crate) fn begin_generation(&mut self, lost: u64, is_unused: bool) -> rusqlite::Result<()> {
        self.revision = self.revision.max(lost);
        self.generation = self.next_revision(IDENTITY_RECORD);
        self.began_unused = is_unused;

        self.sql
            .execute("DELETE FROM record WHERE name IN (?, ?)", (IDENTITY_RECORD, USED_RECORD))?;
        if !is_unused {
            // A process that is still connecting may have seen the previous file as unused.
            self.sql.execute("INSERT INTO record VALUES (?, 0, x'')", [USED_RECORD])?;
        }
        // A swap that was prepared before the loss must fail.
        self.sql.execute("UPDATE record SET revision = ?", [signed(self.revision)?])?;
        self.sql.execute_batch("DELETE FROM message")
    }

    /// Like `begin_generation`, but writes nothing. Don't commit afterward.
    pub(crate) fn assume_new_generation(&mut self, is_unused: bool) {
        self.generation = self.revision;
        self.began_unused = is_unused;
        self.is_identity_stale = !is_unused;
    }

    pub(crate) fn commit(self) -> rusqlite::Result<()> {
        if self.revision != self.stored_revision {
            let sql = "UPDATE state SET generation = ?, revision = ?, began_unused = ?";
            let state = (signed(self.generation)?, signed(self.revision)?, self.began_unused);
            self.prepare(sql)?.execute(state)?;
        }
        self.sql.commit()
    }
}
