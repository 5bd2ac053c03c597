//! The SQLite backend for Coordinator.
//!
//! It provides elections, locks, membership, sharding, checkpoints and the bus to processes on one
//! machine, without a server. SQLite is bundled, so you need a C compiler to build this crate.
//!
//! Most applications enable the `sqlite` feature of `coordinator-node` and connect to a URL such as
//! `sqlite:fleet.db`. To configure the backend in code, use [`SqliteConfig`]:
//!
//! ```no_run
//! # async fn example() -> Result<(), coordinator_sqlite::ConnectError> {
//! use coordinator_sqlite::SqliteConfig;
//!
//! // Pass this to `NodeBuilder::backend`.
//! let backend = SqliteConfig::new("fleet.db").connect().await?;
//! # Ok(()) }
//! ```
//!
//! # Files
//!
//! The file is created if necessary, but its directory must exist. Coordinator needs a dedicated
//! file and rejects databases that belong to other programs, even if they have no tables. A
//! zero-byte file counts as new.
//!
//! Next to `fleet.db` you'll find SQLite's `fleet.db-journal` and a `fleet.db-run` directory, which
//! holds lock files and one named pipe per process. Writers wake other processes through these
//! pipes. Subscribers also poll every 5 s in case their pipe is deleted. On Windows, each process
//! checks a file for changes every 50 ms instead.
//!
//! These files inherit the database's owner and permissions, so running a command as root won't lock
//! your service out. A database created by root is assigned to the directory's owner.
//!
//! Every commit is flushed to disk, using `F_FULLFSYNC` on macOS. WAL mode would be faster than the
//! rollback journal, but if the database were replaced, SQLite would apply the old log to the new
//! file.
//!
//! # Crashes
//!
//! On Linux and macOS, a process's leases and memberships end as soon as it exits, because the
//! kernel releases its file lock. If your work can outlive the process, for example in a child
//! process, turn off [`SqliteConfig::fast_takeover`] and [`SqliteConfig::fast_death`].
//!
//! # Cleanup
//!
//! Lock records are deleted about 2 minutes after the lock is released or expires. Messages are
//! deleted after 1 minute. Neither period is configurable, so all processes agree on what to keep.
//! The file is vacuumed when at least half of it (and at least 1 MiB) is free and at most 16 MiB is
//! in use.
//!
//! # Clocks
//!
//! On Linux and macOS, leases, memberships and quarantines expire according to the machine's
//! monotonic clock, which includes time spent suspended. This also works across container time
//! namespaces. The backend falls back to the wall clock:
//!
//! - on other platforms, including Windows;
//! - between processes that see different boot IDs, such as gVisor sandboxes, or can't read `/proc`;
//! - while an older version of Coordinator shares the file;
//! - for records written before a reboot, which is safe because their holders are gone.
//!
//! In those cases, setting the clock forward expires leases early and can produce two holders.
//! Setting the clock back extends a lease by at most its TTL and logs a warning. Fencing tokens
//! derive from the wall clock, but keep increasing if that clock is set back.
//!
//! Message retention also uses the monotonic clock, but older versions use the wall clock. If the
//! wall clock is adjusted by more than a minute, an older version can delete unread messages and
//! cause gaps. To fix this, either upgrade all processes or stop them all at the same time.
//!
//! # Limits
//!
//! - The file must be on a local disk, not NFS. Containers must share the file's whole directory.
//! - A group scales to about 50 members.
//! - Locks aren't fair.
//! - The bus isn't durable. Messages are kept for a minute, and payloads are limited to 16 MiB.
//!
//! See `docs/sqlite.md` in the repository for setup, backups and failure behavior.

mod bus;
mod cleanup;
mod clock;
mod config;
mod database;
mod fork;
mod held_leases;
mod inspection;
mod liveness;
mod max_ttl;
mod notifier;
mod ownership;
mod presence;
#[cfg(any(test, fuzzing))]
pub mod properties;
mod records;
mod run_folder;
mod schema;
mod sharing;
mod transaction;
mod unsigned;
#[cfg(all(test, windows))]
mod windows_tests;

pub use config::{ConnectError, SqliteConfig};
pub use fork::{ForkGuard, pause_for_fork};
pub use rusqlite::version as sqlite_version;
pub use sharing::reject_shared_files;

/// Internals shared by Coordinator's own crates. **Not public API**: anything in this module may
/// change or disappear in any release.
#[doc(hidden)]
pub mod __private {
    pub use crate::config::open;
    pub use crate::liveness::withhold_liveness_proofs;

    /// Marks a process that does no work, so its `max_ttl` never extends a quarantine.
    pub fn inspect_only(mut config: crate::SqliteConfig) -> crate::SqliteConfig {
        config.is_inspector = true;
        config
    }

    /// Makes the backend reject every write. It creates no files, and reads a missing one as empty.
    pub fn read_only(config: crate::SqliteConfig) -> crate::SqliteConfig {
        let mut config = inspect_only(config);
        config.is_read_only = true;
        config
    }
}
