//! The folder beside the file. It knows what the file cannot know of itself: whether anybody uses
//! it, and how far it had come before it was replaced.

use std::fs::{self, File, Metadata};
use std::io::{self, Read as _, Seek as _, Write as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::notifier::{Notifier, SharedWaiters};

/// The generation and the revision of the last commit.
pub(crate) type Mark = (u64, u64);

pub(crate) struct RunFolder {
    /// Locked during each transaction, so that others wait in the kernel: SQLite would poll. It
    /// holds the mark, and the id of the last process that locked it.
    lock: File,
    lock_path: PathBuf,
    /// Each process shares a lock on this file.
    pub(crate) users: File,
    pub(crate) notifier: Notifier,
}

impl RunFolder {
    /// Opens the folder, and leaves it locked.
    pub(crate) fn open(
        database: &Path,
        max_ttl: Duration,
        waiters: &SharedWaiters,
    ) -> io::Result<Self> {
        let folder = folder_of(database);
        fs::create_dir(&folder).or_else(|error| folder.is_dir().then_some(()).ok_or(error))?;
        let mut options = File::options();
        options.read(true).write(true).create(true);
        let lock_path = folder.join("lock");
        let (lock, users) = (
            options.open(&lock_path)?,
            options.open(folder.join("users"))?,
        );
        lock.lock()?;
        // The file has it, too, but may be lost while leases of this length are held (I4).
        let (path, ours) = (folder.join("max_ttl"), format!("{max_ttl:?}"));
        match (fs::read_to_string(&path), has_other_users(&users)?) {
            (Ok(theirs), _) if theirs == ours => {}
            (Ok(theirs), true) => Err(io::Error::other(format!("others use {theirs} as max_ttl")))?,
            _ => fs::write(path, ours)?,
        }
        Ok(Self {
            lock,
            lock_path,
            users,
            notifier: Notifier::start(folder, waiters.clone())?,
        })
    }

    /// Waits for the lock. Returns `None` if the folder was deleted.
    pub(crate) fn lock(self) -> Option<Self> {
        self.lock.lock().ok()?;
        (file_id(self.lock.metadata()) == file_id(self.lock_path.metadata())).then_some(self)
    }

    pub(crate) fn unlock(&self) -> io::Result<()> {
        self.lock.unlock()
    }

    pub(crate) fn mark(&self) -> io::Result<Mark> {
        read_mark(&self.lock)
    }

    /// The text has a fixed length, so a full disk does not refuse it.
    pub(crate) fn set_mark(&self, (generation, revision): Mark) -> io::Result<()> {
        let (mut file, process) = (&self.lock, std::process::id());
        file.rewind()?;
        file.write_all(format!("{generation:20} {revision:20} {process:10}\n").as_bytes())
    }
}

/// Afterwards this process counts as a user.
pub(crate) fn has_other_users(users: &File) -> io::Result<bool> {
    users.unlock()?;
    let is_alone = users.try_lock().is_ok() && users.unlock().is_ok();
    users.lock_shared().map(|()| !is_alone)
}

fn read_mark(mut lock: &File) -> io::Result<Mark> {
    let mut text = [0; 64];
    lock.rewind()?;
    let length = lock.read(&mut text)?;
    let text = String::from_utf8_lossy(&text[..length]);
    let mut numbers = text.split_whitespace().flat_map(str::parse);
    Ok(numbers.next().zip(numbers.next()).unwrap_or_default())
}

fn folder_of(database: &Path) -> PathBuf {
    let mut name = database.to_owned();
    name.as_mut_os_string().push("-run");
    name
}

/// The id of the last process that began a transaction.
pub(crate) fn last_user(database: &Path) -> Option<String> {
    let text = fs::read_to_string(folder_of(database).join("lock")).ok()?;
    text.split_whitespace().nth(2).map(str::to_owned)
}

/// Tells a file from another that has taken its name. Windows does not let that happen.
pub(crate) fn file_id(metadata: io::Result<Metadata>) -> Option<u64> {
    #[cfg(unix)]
    let id = |metadata| std::os::unix::fs::MetadataExt::ino(&metadata);
    #[cfg(not(unix))]
    let id = |_| 0;
    metadata.ok().map(id)
}
