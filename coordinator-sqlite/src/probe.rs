//! Reads a file for `coordinator doctor`, without creating it or counting as its user.

use std::collections::BTreeMap;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, SystemTime};

use coordinator_backend_kit::{
    IDENTITY_RECORD, LEASE_PREFIX, Mutex, Record, RecordBackend, RecordStore, lenient_timeout,
};
use coordinator_core::{Backend, BoxError, Bytes, Guarantees, async_trait};
use rusqlite::{Connection, ErrorCode, OpenFlags};
use tokio::sync::oneshot;

use crate::config::SqliteConfig;
use crate::database::{TIMEOUT, busy};
use crate::records::guarantees;
use crate::run_folder::{folder_of, read_mark};
use crate::transaction::{Transaction, is_empty};

/// The facts that are known without opening the file. Not a stable API.
#[derive(Debug, Clone)]
pub struct Probe {
    /// The file, which need not exist.
    pub path: PathBuf,
    /// The folder of locks and pipes, which need not exist.
    pub run_folder: PathBuf,
    /// The version of SQLite.
    pub version: &'static str,
    /// The guarantees of any file.
    pub guarantees: Guarantees,
    max_ttl: Duration,
}

/// The state that a process would find if it started now.
#[derive(Debug)]
pub struct Contents {
    /// The ids of the processes that use the file. Unknown without Unix.
    pub processes: Vec<u32>,
    /// A backend over a copy in memory, without the leases.
    pub copy: Backend,
}

impl Probe {
    /// Follows links, as a backend does.
    pub fn new(SqliteConfig { path, max_ttl }: SqliteConfig) -> Self {
        let absolute = path.canonicalize().or_else(|_| std::path::absolute(&path));
        let path = absolute.unwrap_or(path);
        Self {
            run_folder: folder_of(&path),
            path,
            version: rusqlite::version(),
            guarantees: guarantees(),
            max_ttl,
        }
    }

    /// Reads the file. Fails if a backend would refuse it, or if it stays locked.
    pub async fn read(&self) -> Result<Contents, BoxError> {
        let (probe, (sender, copied)) = (self.clone(), oneshot::channel());
        // A wait for the lock cannot be cancelled, so it gets a thread that nobody joins.
        thread::Builder::new().spawn(move || drop(sender.send(probe.copy())))?;
        let copied = lenient_timeout(TIMEOUT, copied).await;
        let records = copied
            .map_err(|_| busy(&self.path))??
            .map_err(with_advice)?;
        let entries = self.run_folder.read_dir().into_iter().flatten().flatten();
        let processes: Vec<_> = entries
            .filter_map(|entry| reader_of(&entry.path()))
            .collect();
        let backend = RecordBackend::new("copy")
            .max_ttl(self.max_ttl)
            .trust_empty_store(processes.is_empty());
        let copy = backend.connect(records).await?;
        Ok(Contents { processes, copy })
    }

    fn copy(&self) -> Result<CopiedRecords, BoxError> {
        let lock = File::open(self.run_folder.join("lock")).ok();
        let mark = lock
            .as_ref()
            .map(|lock| lock.lock().and_then(|()| read_mark(lock)));
        let mark = mark.transpose()?.unwrap_or_default();
        let copy = CopiedRecords::default();
        if !self.path.exists() {
            return Ok(copy);
        }
        // A read-only connection could not roll back the journal of a process that was killed.
        let mut connection =
            Connection::open_with_flags(&self.path, OpenFlags::SQLITE_OPEN_READ_WRITE)?;
        if is_empty(&connection)? {
            return Ok(copy);
        }
        let transaction = Transaction::begin(&mut connection)?;
        let sql = "SELECT name, revision, value FROM record WHERE name NOT GLOB ? || '*'";
        for row in transaction
            .prepare(sql)?
            .query_map([LEASE_PREFIX], |row| row.try_into())?
        {
            let (name, revision, value): (String, u64, Vec<u8>) = row?;
            let value = value.into();
            copy.0.lock().insert(name, Record { revision, value });
        }
        if transaction.is_replaced(mark) {
            copy.0.lock().remove(IDENTITY_RECORD);
        }
        Ok(copy)
    }
}

fn with_advice(error: BoxError) -> BoxError {
    match error
        .downcast_ref()
        .and_then(rusqlite::Error::sqlite_error_code)
    {
        Some(ErrorCode::NotADatabase | ErrorCode::DatabaseCorrupt) => {
            format!("{error}: name another file, or restore this one").into()
        }
        _ => error,
    }
}

/// The process that reads a pipe. The pipe of a dead process cannot be opened for writing.
fn reader_of(pipe: &Path) -> Option<u32> {
    let process = pipe
        .file_name()?
        .to_str()?
        .split_once('-')?
        .0
        .parse()
        .ok()?;
    let mut options = File::options();
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::custom_flags(&mut options, nix::libc::O_NONBLOCK);
    options.write(true).open(pipe).is_ok().then_some(process)
}

#[derive(Default)]
struct CopiedRecords(Mutex<BTreeMap<String, Record>>);

#[async_trait]
impl RecordStore for CopiedRecords {
    async fn load(&self, name: &str) -> Result<Option<Record>, BoxError> {
        Ok(self.0.lock().get(name).cloned())
    }

    /// The copy has one backend, whose requests never race.
    async fn swap(
        &self,
        name: &str,
        expected: Option<u64>,
        value: Bytes,
    ) -> Result<bool, BoxError> {
        let revision = expected.unwrap_or_default() + 1;
        self.0
            .lock()
            .insert(name.to_owned(), Record { revision, value });
        Ok(true)
    }

    async fn now(&self) -> Result<SystemTime, BoxError> {
        Ok(SystemTime::now())
    }
}
