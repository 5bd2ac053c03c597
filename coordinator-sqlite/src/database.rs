//! The worker thread that owns the connection. It batches queued requests into one transaction and
//! one flush.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak, mpsc};
use std::time::{Duration, Instant};
use std::{io, iter, thread};

use coordinator_backend_kit::__private::{Closer, InUse, check_max_ttl};
use coordinator_backend_kit::{IDENTITY_RECORD, NotificationWaiter, StoreError, lenient_timeout};
use coordinator_core::BoxError;
use rusqlite::{Connection, ErrorCode};
use tokio::sync::oneshot;

use crate::cleanup::{delete_old_messages, shrink};
use crate::clock::MessageClock;
use crate::fork::delay_forks;
use crate::inspection::FolderView;
use crate::liveness::Liveness;
use crate::notifier::{SharedWaiters, channel};
use crate::ownership::{create_database, find_unwritable};
use crate::presence::{highest_revision, publish_revision};
use crate::run_folder::{Mark, RunFolder, file_id, has_other_users, last_user, reject_hard_links};
use crate::schema;
use crate::sharing::{self, SharedFile};
use crate::transaction::Transaction;

/// The request timeout. It is shorter than the kit's timeout, so that callers get our more specific
/// error.
const TIMEOUT: Duration = Duration::from_secs(4);
const MAX_BATCH: usize = 1024;
const CLEANUP_INTERVAL: Duration = Duration::from_secs(20);

type Statements = Box<dyn FnOnce(&mut Transaction<'_>) -> rusqlite::Result<()> + Send>;
type Queue = mpsc::SyncSender<Command>;

enum Command {
    Run(Request),
    /// Wakes an idle worker so that it closes its files.
    ReleaseFiles,
}

struct Request {
    statements: Statements,
    committed: oneshot::Sender<Result<(), StoreError>>,
}

/// A handle to the worker. The database stays open, with this process registered as a user, until
/// it is closed or the last clone is dropped.
#[derive(Clone)]
pub(crate) struct Database {
    pub(crate) path: Arc<Path>,
    requests: Arc<Queue>,
    waiters: SharedWaiters,
    pub(crate) liveness: Arc<Liveness>,
    pub(crate) fast_takeover: bool,
    /// Whether this process leaves every file as it is, and isn't registered as a user.
    pub(crate) is_read_only: bool,
    pub(crate) closer: Closer,
}

impl Database {
    pub(crate) fn open(
        path: PathBuf,
        max_ttl: Duration,
        fast_takeover: bool,
        is_read_only: bool,
    ) -> io::Result<Self> {
        let (requests, queue) = mpsc::sync_channel(16 * MAX_BATCH);
        let path = Arc::<Path>::from(path);
        let waiters = SharedWaiters::default();
        let requests = Arc::new(requests);
        let closer = Closer::default();
        let liveness = Arc::new(Liveness::new(path.clone(), max_ttl));

        let weak_requests = Arc::downgrade(&requests);
        let weak_liveness = Arc::downgrade(&liveness);
        tokio::spawn(closer.on_close(async move {
            if let (Some(requests), Some(liveness)) =
                (weak_requests.upgrade(), weak_liveness.upgrade())
            {
                liveness.withdraw();
                // If the queue is full, the worker is already awake.
                requests.try_send(Command::ReleaseFiles).ok();
            }
        }));

        let worker = Worker {
            handles: Arc::downgrade(&requests),
            path: path.clone(),
            waiters: waiters.clone(),
            folder: None,
            connection: None,
            last_mark: None,
            max_ttl,
            is_read_only,
            has_read_file: false,
            clean_at: Instant::now(),
            has_warned_of_wal: false,
            shared_file: None,
            closer: closer.clone(),
            in_use: Some(closer.track()),
        };
        thread::Builder::new()
            .name("coordinator-sqlite".into())
            .spawn(move || worker.serve(&queue))?;
        Ok(Self { path, requests, waiters, liveness, fast_takeover, is_read_only, closer })
    }

    /// Returns a waiter for future changes to a record or topic.
    pub(crate) fn waiter(&self, name: &str) -> NotificationWaiter {
        self.waiters.lock().add(channel(name))
    }

    /// Runs statements in a transaction and returns once it commits.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        statements: impl FnOnce(&mut Transaction<'_>) -> rusqlite::Result<T> + Send + 'static,
    ) -> Result<T, StoreError> {
        let (responder, response) = oneshot::channel();
        let (committed, commit) = oneshot::channel();
        let statements: Statements = Box::new(move |transaction| {
            if !responder.is_closed() {
                responder.send(statements(transaction)?).ok();
            }
            Ok(())
        });
        self.requests
            .try_send(Command::Run(Request { statements, committed }))
            .map_err(|_| StoreError::unavailable("the SQLite request queue is full"))?;
        let Ok(Ok(commit)) = lenient_timeout(TIMEOUT, commit).await else {
            return Err(busy(&self.path));
        };
        commit?;
        response.await.map_err(StoreError::indeterminate)
    }
}

fn busy(path: &Path) -> StoreError {
    StoreError::indeterminate(format!(
        "`{}` has been busy for {TIMEOUT:?} (last locked by process {}); if that process or \
         an inspection command is suspended, resume or kill it; otherwise, check for a slow disk \
         or an overloaded machine",
        path.display(),
        last_user(path).as_deref().unwrap_or("?")
    ))
}

fn copy_max_ttl(transaction: &Transaction<'_>, folder: &RunFolder) -> Result<(), BoxError> {
    if let Some(stored) = transaction.stored_max_ttl()? {
        folder.set_max_ttl(stored)?;
    }
    Ok(())
}

struct Worker {
    handles: Weak<Queue>,
    path: Arc<Path>,
    waiters: SharedWaiters,
    folder: Option<RunFolder>,
    /// The connection and the ID of the file it opened.
    connection: Option<(Connection, Option<u64>)>,
    /// The generation and revision of this process's last transaction.
    last_mark: Option<Mark>,
    max_ttl: Duration,
    is_read_only: bool,
    /// Whether a read-only process has found records in the file.
    has_read_file: bool,
    clean_at: Instant,
    has_warned_of_wal: bool,
    /// Once this is set, even a read is unsafe: it could roll back the application's journal.
    shared_file: Option<SharedFile>,
    closer: Closer,
    in_use: Option<InUse>,
}

struct FileStatus {
    id: Option<u64>,
    /// An emptied file keeps its ID, but needs a new connection to create the tables.
    has_data: bool,
}

impl Worker {
    fn serve(mut self, queue: &mpsc::Receiver<Command>) {
        for command in queue {
            let Command::Run(first) = command else {
                self.release_files();
                continue;
            };
            let locked_folder = self.folder.take().and_then(RunFolder::lock);
            if self.is_dropped() {
                break;
            }
            let folder = if self.is_read_only {
                None
            } else if let Some(folder) = locked_folder {
                Some(Ok(folder))
            } else {
                Some(RunFolder::open(&self.path, self.max_ttl, &self.waiters))
            };

            let queued = queue.try_iter().take(MAX_BATCH).filter_map(|command| match command {
                Command::Run(request) => Some(request),
                Command::ReleaseFiles => None,
            });
            let (statements, callers): (Vec<_>, Vec<_>) = iter::once(first)
                .chain(queued)
                .map(|request| (request.statements, request.committed))
                .unzip();
            let outcome = match folder {
                Some(Ok(mut folder)) => {
                    let outcome = self.transact(&mut folder, statements);
                    self.folder = folder.unlock().is_ok().then_some(folder);
                    outcome
                }
                Some(Err(error)) => Err(error.into()),
                None => self.read(statements),
            };
            let outcome = outcome.map_err(|error| self.classify(&error));

            if self.closer.is_closed() {
                self.release_files();
            }
            for caller in callers {
                caller.send(outcome.clone()).ok();
            }
        }
        self.release_files();
    }

    /// Closes the database and the run folder. The next request opens them again.
    fn release_files(&mut self) {
        let no_forks = delay_forks();
        self.connection = None;
        drop(no_forks);
        self.folder = None;
        self.in_use = None;
    }

    /// Returns whether every handle was dropped. The application may then delete the files, and
    /// serving an abandoned request would create them again.
    fn is_dropped(&self) -> bool {
        self.handles.strong_count() == 0
    }

    fn transact(&mut self, folder: &mut RunFolder, batch: Vec<Statements>) -> Result<(), BoxError> {
        let _no_forks = delay_forks();
        if self.is_dropped() {
            return Ok(());
        }
        if let Some(shared_file) = &self.shared_file {
            return Err(shared_file.clone().into());
        }
        let mark = folder.mark()?;
        folder.set_mark(mark)?;

        // An error drops the connection, so the next request reopens the file.
        let FileStatus { id, has_data } = self.file_status();
        let mut connection = match self.connection.take() {
            Some((connection, opened_id)) if opened_id == id && has_data => connection,
            stale => {
                drop(stale);
                create_database(&self.path)?;
                let was_ours = mark.generation != 0 || self.last_mark.is_some();
                schema::open(&self.path, was_ours)?
            }
        };
        // Drop the page cache. SQLite validates the cache with a change counter, which can repeat
        // after a restore.
        connection.execute_batch("PRAGMA shrink_memory")?;
        if let Some(shared_file) = sharing::detect(&connection)? {
            tracing::error!("cannot use `{}`: {shared_file}", self.path.display());
            return Err(self.shared_file.insert(shared_file).clone().into());
        }

        let is_cleaned = if Instant::now() >= self.clean_at {
            let has_more = delete_old_messages(&connection, folder.message_clock);
            !has_more
        } else {
            false
        };
        if is_cleaned {
            self.clean_at = Instant::now() + CLEANUP_INTERVAL;
        }

        let mut transaction = Transaction::begin(&mut connection, folder.message_clock)?;
        if folder.is_max_ttl_provisional {
            // This comes first, because a replaced file is about to lose its identity. A tool that
            // opens a restored file must not store its own default `max_ttl` (I4).
            copy_max_ttl(&transaction, folder)?;
            folder.is_max_ttl_provisional = false;
        }
        self.detect_replacement(&mut transaction, folder, mark)?;
        for statements in batch {
            statements(&mut transaction)?;
        }
        if transaction.changed_channels.contains(&channel(IDENTITY_RECORD)) {
            copy_max_ttl(&transaction, folder)?;
        }
        // Notify before committing, so a crash can't lose the wakeup. Woken processes block on the
        // lock until we finish.
        if !transaction.changed_channels.is_empty() {
            folder.notifier.notify(&transaction.changed_channels)?;
        }
        let mark = transaction.mark();
        let may_shrink = is_cleaned || transaction.has_freed_space;
        transaction.commit()?;

        folder.set_mark(mark)?;
        folder.has_displaced_users = false;
        publish_revision(&folder.users, mark.revision);
        let previous_mark = self.last_mark.replace(mark);
        if previous_mark.is_none_or(|previous| previous.generation != mark.generation) {
            self.waiters.lock().notify_all();
        }
        if may_shrink {
            shrink(&connection);
        }
        self.cache_connection(connection, id);
        Ok(())
    }

    /// Like `transact`, for a read-only process.
    fn read(&mut self, batch: Vec<Statements>) -> Result<(), BoxError> {
        let folder = FolderView::lock(&self.path)?;
        let _no_forks = delay_forks();
        let FileStatus { id, has_data } = self.file_status();
        let file = match self.connection.take() {
            Some((connection, opened_id)) if opened_id == id && has_data => Some(connection),
            stale => {
                drop(stale);
                schema::open_for_reading(&self.path, folder.has_commits())?
            }
        };
        let is_file = file.is_some();
        if self.has_read_file && !is_file {
            // Only a writer can start the quarantine, so a monitor would show a healthy, idle group.
            return Err("the file was deleted or emptied; restore it, or start a process that \
                creates a new one"
                .into());
        }
        self.has_read_file = is_file;
        let mut connection = file.map_or_else(schema::empty, Ok)?;
        connection.execute_batch("PRAGMA shrink_memory")?;

        let mut transaction = Transaction::begin(&mut connection, MessageClock::WALL)?;
        folder.predict_generation(&self.path, &mut transaction)?;
        for statements in batch {
            statements(&mut transaction)?;
        }
        self.last_mark = Some(transaction.mark());
        drop(transaction);
        if is_file && schema::is_wal(&connection) == Ok(false) {
            self.connection = Some((connection, id));
        }
        Ok(())
    }

    fn file_status(&self) -> FileStatus {
        let metadata = self.path.metadata();
        let has_data = metadata.as_ref().is_ok_and(|metadata| metadata.len() > 0);
        FileStatus { id: file_id(metadata), has_data }
    }

    /// Starts a new generation if the file may have lost writes (I1).
    fn detect_replacement(
        &self,
        transaction: &mut Transaction<'_>,
        folder: &RunFolder,
        Mark { generation, revision }: Mark,
    ) -> Result<(), BoxError> {
        // The run folder's record of the last commit may have been restored along with the
        // database.
        let revision = self.last_mark.map_or(revision, |ours| revision.max(ours.revision));
        let revision = highest_revision(&folder.users, revision);
        // The run folder was deleted too, and a new process wrongly assumed it was the only user.
        let is_overlooked = transaction.began_unused
            && self.last_mark.is_some_and(|ours| ours.generation != transaction.generation);
        let is_replaced = transaction.is_replaced(Mark { generation, revision });
        if !(is_replaced || is_overlooked || folder.has_displaced_users) {
            return Ok(());
        }

        // A process that has committed under this name is using the right one.
        if self.last_mark.is_none() {
            reject_hard_links(&self.path)?;
        }
        // Processes that share a run folder have already agreed on `max_ttl`.
        let is_max_ttl_agreed = self.last_mark.is_some() || has_other_users(&folder.users)?;
        if !is_max_ttl_agreed && let Some(stored) = transaction.stored_max_ttl()? {
            check_max_ttl(self.max_ttl, stored)?;
        }
        let is_used = is_max_ttl_agreed || folder.has_displaced_users;
        if is_used {
            let path = self.path.display();
            tracing::warn!(
                %path,
                "the database file was replaced; no new leases for max_ttl, current holders are \
                 unaffected"
            );
        }
        Ok(transaction.begin_generation(revision, !is_used)?)
    }

    /// Caches the connection for the next transaction. This is skipped in WAL mode, where an open
    /// connection would prevent any process from switching back to the rollback journal.
    fn cache_connection(&mut self, connection: Connection, id: Option<u64>) {
        if schema::is_wal(&connection) != Ok(true) {
            self.connection = Some((connection, id));
        } else if !self.has_warned_of_wal {
            self.has_warned_of_wal = true;
            tracing::warn!(
                path = %self.path.display(),
                "another program switched the file to WAL mode; switching back once it closes the file"
            );
        }
    }

    fn classify(&self, error: &BoxError) -> StoreError {
        let code = error.downcast_ref().and_then(rusqlite::Error::sqlite_error_code);
        let cause = if matches!(code, Some(ErrorCode::CannotOpen | ErrorCode::ReadOnly))
            && let Some(unwritable) = find_unwritable(&self.path)
        {
            unwritable.to_string()
        } else {
            error.to_string()
        };
        let text = format!("cannot use `{}`: {cause}", self.path.display());

        let io_kind = error.downcast_ref().map(io::Error::kind);
        let is_full =
            io_kind == Some(io::ErrorKind::StorageFull) || code == Some(ErrorCode::DiskFull);
        let is_locked = matches!(
            code,
            Some(
                ErrorCode::DatabaseBusy
                    | ErrorCode::DatabaseLocked
                    | ErrorCode::FileLockingProtocolFailed
            )
        );
        if is_full {
            StoreError::indeterminate(format!("{text}; free up disk space"))
        } else if is_locked {
            StoreError::unavailable(format!("{text}; another program has a transaction open"))
        } else if self.last_mark.is_some() && self.shared_file.is_none() {
            // After startup, make the error retryable so that callers keep retrying until the file
            // is repaired.
            StoreError::indeterminate(text)
        } else if matches!(code, Some(ErrorCode::NotADatabase | ErrorCode::DatabaseCorrupt)) {
            StoreError::rejected(format!(
                "{text}; check the path, or restore the file from a backup"
            ))
        } else {
            StoreError::rejected(text)
        }
    }
}

#[cfg(all(test, unix))]
mod tests {
    use std::fs::{self, File};

    use super::*;

    #[tokio::test]
    async fn an_abandoned_request_does_not_recreate_deleted_files() {
        let directory = tempfile::tempdir().unwrap();
        let (path, folder) = (directory.path().join("db"), directory.path().join("db-run"));
        let database = Database::open(path.clone(), Duration::from_secs(30), true, false).unwrap();
        database.run(|_| Ok(())).await.unwrap();

        let lock = File::open(folder.join("lock")).unwrap();
        lock.lock().unwrap();
        let (caller, handled) = oneshot::channel();
        let request = Request { statements: Box::new(|_| Ok(())), committed: caller };
        database.requests.send(Command::Run(request)).unwrap();
        drop(database);
        fs::remove_file(path).unwrap();
        fs::remove_file(directory.path().join("db-journal")).unwrap();
        fs::remove_dir_all(folder).unwrap();
        lock.unlock().unwrap();

        handled.await.ok();
        assert_eq!(directory.path().read_dir().unwrap().count(), 0);
    }
}
