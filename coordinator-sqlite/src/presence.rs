//! Detects running processes even if the run folder is deleted or restored (I1, I5).
//!
//! Each process holds byte-range read locks, which the kernel releases when the process exits. The
//! locks never block, because no process takes a write lock.

use std::fs::File;
use std::path::Path;

use xxhash_rust::xxh3::xxh3_64;

/// Each database path maps to a byte range (a *slot*) of this size in each of its ancestor
/// directories.
const SLOT: u64 = 1 << 24;
const SLOTS: u64 = 1 << 38;

/// Holds a lock on each of the database's ancestor directories. The lock's offset encodes the
/// database's path and the identity of the run folder.
pub(crate) struct Presence {
    /// Each directory, and the start of our slot in it.
    directories: Vec<(File, u64)>,
    /// Our offset within a slot. It is never the first or last byte.
    position: u64,
}

impl Presence {
    /// Locks each of the database's ancestor directories, skipping any that can't be read or
    /// locked.
    pub(crate) fn announce(database: &Path, folder_id: u64) -> Self {
        let mut presence = Self::observe(database, folder_id);
        let position = presence.position;
        presence
            .directories
            .retain(|(directory, slot)| range_lock::share(directory, slot + position, 1).is_some());
        presence
    }

    /// Opens the directories without locking them, so other processes don't see this one.
    pub(crate) fn observe(database: &Path, folder_id: u64) -> Self {
        let position = 1 + xxh3_64(&folder_id.to_le_bytes()) % (SLOT - 2);
        let open = |directory: &Path| {
            let name = database.strip_prefix(directory).ok()?.as_os_str();
            let slot = xxh3_64(name.as_encoded_bytes()) % SLOTS * SLOT;
            Some((File::open(directory).ok()?, slot))
        };
        Self { directories: database.ancestors().skip(1).filter_map(open).collect(), position }
    }

    /// Returns whether any process is still using a previous run folder at this path.
    pub(crate) fn has_displaced_users(&self) -> bool {
        let after = self.position + 1;
        self.directories.iter().any(|(directory, slot)| {
            range_lock::find(directory, *slot, self.position).is_some()
                || range_lock::find(directory, slot + after, SLOT - after).is_some()
        })
    }
}

/// Advertises that this process has seen `revision`, for as long as `users` stays open.
pub(crate) fn publish_revision(users: &File, revision: u64) {
    if revision > 0 {
        range_lock::share(users, 0, revision);
    }
}

/// Returns the highest revision seen by another running process, or `at_least` if that is higher.
pub(crate) fn highest_revision(users: &File, at_least: u64) -> u64 {
    let mut highest = at_least;
    while let Some(end) = range_lock::find(users, highest, 0).filter(|end| *end > highest) {
        highest = end;
    }
    highest
}

/// Open file description locks. Unlike POSIX locks, they also conflict within one process.
#[cfg(all(target_os = "linux", any(target_arch = "x86_64", target_arch = "aarch64")))]
mod range_lock {
    use std::fs::File;

    use nix::fcntl::{FcntlArg, fcntl};
    use nix::libc;

    pub(super) fn share(file: &File, start: u64, length: u64) -> Option<()> {
        let lock = range(libc::F_RDLCK, start, length)?;
        fcntl(file, FcntlArg::F_OFD_SETLK(&lock)).ok().map(drop)
    }

    /// Returns the end offset of another user's lock in the range. A length of 0 means unbounded.
    pub(super) fn find(file: &File, start: u64, length: u64) -> Option<u64> {
        let mut lock = range(libc::F_WRLCK, start, length)?;
        fcntl(file, FcntlArg::F_OFD_GETLK(&mut lock)).ok()?;
        // An unbounded lock must belong to another program.
        let is_ours = i32::from(lock.l_type) == libc::F_RDLCK && lock.l_len > 0;
        is_ours.then(|| lock.l_start.unsigned_abs() + lock.l_len.unsigned_abs())
    }

    fn range(kind: i32, start: u64, length: u64) -> Option<libc::flock> {
        Some(libc::flock {
            l_type: kind.try_into().ok()?,
            l_whence: libc::SEEK_SET.try_into().ok()?,
            l_start: start.try_into().ok()?,
            l_len: length.try_into().ok()?,
            l_pid: 0,
        })
    }
}

/// On other platforms, detecting a replaced file relies on the run folder alone.
#[cfg(not(all(target_os = "linux", any(target_arch = "x86_64", target_arch = "aarch64"))))]
mod range_lock {
    use std::fs::File;

    pub(super) fn share(_: &File, _: u64, _: u64) -> Option<()> {
        None
    }

    pub(super) fn find(_: &File, _: u64, _: u64) -> Option<u64> {
        None
    }
}
