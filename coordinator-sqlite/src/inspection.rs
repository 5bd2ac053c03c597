//! Lets a read-only process use the run folder without changing it or counting as a user.

use std::fs::File;
use std::io::{self, ErrorKind};
use std::path::Path;

use crate::presence::{Presence, highest_revision};
use crate::run_folder::{Mark, file_id, folder_of, read_mark, reject_hard_links};
use crate::transaction::Transaction;

pub(crate) enum FolderView {
    /// The folder stays locked until this is dropped, so writers don't find the database busy.
    Locked {
        lock: File,
        mark: Mark,
    },
    Missing,
    /// Nothing is known about data loss.
    Unreadable,
}

impl FolderView {
    pub(crate) fn lock(database: &Path) -> io::Result<Self> {
        match File::open(folder_of(database).join("lock")) {
            Ok(lock) => {
                lock.lock()?;
                let mark = read_mark(&lock)?;
                Ok(Self::Locked { lock, mark })
            }
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(Self::Missing),
            Err(_) => Ok(Self::Unreadable),
        }
    }

    /// Returns whether Coordinator has committed to a database at this path.
    pub(crate) fn has_commits(&self) -> bool {
        matches!(self, Self::Locked { mark, .. } if mark.generation != 0)
    }

    /// Makes the transaction show the generation that the next process will begin, if the file was
    /// replaced (I1, I5).
    pub(crate) fn predict_generation(
        &self,
        database: &Path,
        transaction: &mut Transaction<'_>,
    ) -> io::Result<()> {
        let users_path = folder_of(database).join("users");
        let (is_replaced, has_users) = match self {
            Self::Locked { mark, .. } => {
                let users = File::open(&users_path).ok();
                let revision = match &users {
                    Some(users) => highest_revision(users, mark.revision),
                    None => mark.revision,
                };
                let is_replaced = transaction.is_replaced(Mark { revision, ..*mark });
                if is_replaced {
                    reject_hard_links(database)?;
                }
                // Other processes only test this lock while they hold the folder's.
                let is_unused = |users: File| users.try_lock().is_ok() && users.unlock().is_ok();
                let has_users = users.is_some_and(|users| !is_unused(users));
                (is_replaced, has_users)
            }
            Self::Missing => (true, false),
            Self::Unreadable => return Ok(()),
        };
        let is_displaced = !has_users && has_displaced_users(database, &users_path);
        if is_replaced || is_displaced {
            transaction.assume_new_generation(!has_users && !is_displaced);
        }
        Ok(())
    }
}

/// Unlocks explicitly, because a child that is being spawned may have a copy of the descriptor.
impl Drop for FolderView {
    fn drop(&mut self) {
        if let Self::Locked { lock, .. } = self {
            lock.unlock().ok();
        }
    }
}

fn has_displaced_users(database: &Path, users: &Path) -> bool {
    let id = file_id(users.metadata());
    // A process that has just created the folder isn't displaced.
    Presence::observe(database, id.unwrap_or(0)).has_displaced_users()
        && file_id(users.metadata()) == id
}
