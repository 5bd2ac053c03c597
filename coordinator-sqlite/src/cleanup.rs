//! Deletes old messages, and returns free space to the file system.

use std::ffi::OsString;
use std::fs::File;
use std::io;

use rusqlite::{Connection, ErrorCode};

use crate::clock::MessageClock;
use crate::unsigned::{signed, unsigned};

const JOURNAL_RESERVE: u64 = 256 * 1024;
/// The minimum amount of free space that triggers a vacuum.
const MIN_FREE_BYTES: u64 = 1024 * 1024;
/// The file isn't vacuumed if it holds more live data than this, because `VACUUM` blocks other
/// processes while it rewrites the data.
const MAX_LIVE_BYTES: u64 = 16 * 1024 * 1024;

/// Deletes a batch of old messages and returns whether there may be more. Deleting needs journal
/// space, so batches shrink when the disk is full.
pub(crate) fn delete_old_messages(connection: &Connection, clock: MessageClock) -> bool {
    reserve_journal(connection);
    // Only delete messages that have expired according to both clocks, because older versions use
    // wall-clock timestamps.
    let sql = "DELETE FROM message WHERE min(abs(? - written), abs(unixepoch() - written)) > 60 \
               AND revision IN (SELECT revision FROM message ORDER BY revision LIMIT ?)";
    for limit in [4096_u16, 256, 16, 1] {
        match signed(clock.seconds()).and_then(|now| connection.execute(sql, (now, limit))) {
            Ok(count) if count == usize::from(limit) => return true,
            Err(error) if error.sqlite_error_code() == Some(ErrorCode::DiskFull) => {}
            Ok(_) | Err(_) => break,
        }
    }
    false
}

/// Shrinks the file if at least half of it is free. If that fails, the next cleanup tries again.
pub(crate) fn shrink(connection: &Connection) {
    let sql = "SELECT freelist_count * page_size, (page_count - freelist_count) * page_size \
               FROM pragma_freelist_count, pragma_page_count, pragma_page_size";
    let sizes = connection.query_row(sql, (), |row| Ok((unsigned(row, 0)?, unsigned(row, 1)?)));
    let Ok((free, live)) = sizes else { return };
    let should_vacuum = free >= live.max(MIN_FREE_BYTES) && live <= MAX_LIVE_BYTES;
    if should_vacuum && let Err(error) = connection.execute_batch("VACUUM") {
        tracing::debug!(%error, "cannot shrink the database file");
    }
}

/// Preallocates journal space so that renewals and cleanup keep working on a full disk.
fn reserve_journal(connection: &Connection) -> Option<u64> {
    // Old versions of rusqlite return a `Path`, and new ones a `str`.
    let mut path = OsString::from(connection.path()?);
    path.push("-journal");
    let mut journal = File::options().append(true).open(path).ok()?;
    let missing = JOURNAL_RESERVE.checked_sub(journal.metadata().ok()?.len())?;
    io::copy(&mut io::Read::take(io::repeat(0), missing), &mut journal).ok()
}
