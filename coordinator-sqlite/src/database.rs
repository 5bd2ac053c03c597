//! The thread that uses the file. Requests that wait meanwhile share one transaction, and one flush.

use std::path::{Path, PathBuf};
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};
use std::{io, iter, thread};

use coordinator_backend_kit::{NotificationWaiter, StoreError, lenient_timeout};
use coordinator_core::BoxError;
use rusqlite::{Connection, ErrorCode};
use tokio::sync::oneshot;

use crate::notifier::{SharedWaiters, channel};
use crate::run_folder::{Mark, RunFolder, file_id, has_other_users, last_user};
use crate::transaction::{Transaction, clean, set_up};

/// Shorter than the kit's limit, so that the error can name the cause.
const TIMEOUT: Duration = Duration::from_secs(4);
const MAX_BATCH: usize = 1024;

type Statements = Box<dyn FnOnce(&mut Transaction<'_>) -> rusqlite::Result<()> + Send>;
type Request = (Statements, oneshot::Sender<Result<(), StoreError>>);

/// The file stays open, and this process counts as its user, until the last clone is dropped.
#[derive(Clone)]
pub(crate) struct Database {
    path: Arc<Path>,
    requests: mpsc::SyncSender<Request>,
    waiters: SharedWaiters,
}

impl Database {
    pub(crate) fn open(path: PathBuf, max_ttl: Duration) -> io::Result<Self> {
        let (requests, queue) = mpsc::sync_channel(16 * MAX_BATCH);
        let (path, waiters) = (Arc::<Path>::from(path), SharedWaiters::default());
        let worker = Worker {
            path: path.clone(),
            waiters: waiters.clone(),
            folder: None,
            connection: None,
            last: None,
            max_ttl,
            clean_at: Instant::now(),
        };
        let thread = thread::Builder::new().name("coordinator-sqlite".into());
        thread.spawn(move || worker.serve(&queue))?;
        Ok(Self {
            path,
            requests,
            waiters,
        })
    }

    /// Waits for the changes of a record or topic from now on.
    pub(crate) fn waiter(&self, name: &str) -> NotificationWaiter {
        self.waiters.lock().add(channel(name))
    }

    /// Runs statements in a transaction, and answers after its commit.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        statements: impl FnOnce(&mut Transaction<'_>) -> rusqlite::Result<T> + Send + 'static,
    ) -> Result<T, StoreError> {
        let ((answered, answer), (committed, commit)) = (oneshot::channel(), oneshot::channel());
        let statements: Statements = Box::new(move |it| {
            if !answered.is_closed() {
                drop(answered.send(statements(it)?));
            }
            Ok(())
        });
        let queued = self.requests.try_send((statements, committed));
        queued.map_err(|_| StoreError::unavailable("too many requests wait for the file"))?;
        let Ok(Ok(commit)) = lenient_timeout(TIMEOUT, commit).await else {
            return Err(busy(&self.path));
        };
        commit?;
        answer.await.map_err(StoreError::indeterminate)
    }
}

fn busy(path: &Path) -> StoreError {
    StoreError::indeterminate(format!(
        "`{}` has been busy for {TIMEOUT:?}, last by process {}: if a process is \
         suspended, continue or end it",
        path.display(),
        last_user(path).as_deref().unwrap_or("?")
    ))
}

struct Worker {
    path: Arc<Path>,
    waiters: SharedWaiters,
    folder: Option<RunFolder>,
    /// With the id of the file that it has opened.
    connection: Option<(Connection, Option<u64>)>,
    /// The mark of this process's last transaction.
    last: Option<Mark>,
    max_ttl: Duration,
    clean_at: Instant,
}

impl Worker {
    fn serve(mut self, queue: &mpsc::Receiver<Request>) {
        for first in queue {
            let folder = self.folder.take().and_then(RunFolder::lock);
            let folder = folder.map_or_else(
                || RunFolder::open(&self.path, self.max_ttl, &self.waiters),
                Ok,
            );
            let batch = iter::once(first).chain(queue.try_iter().take(MAX_BATCH));
            let (statements, callers): (Vec<_>, Vec<_>) = batch.unzip();
            let outcome = folder.map_err(BoxError::from).and_then(|folder| {
                let outcome = self.transact(&folder, statements);
                self.folder = folder.unlock().is_ok().then_some(folder);
                outcome
            });
            let outcome = outcome.map_err(|error| self.classify(&error));
            for caller in callers {
                drop(caller.send(outcome.clone()));
            }
        }
    }

    fn transact(&mut self, folder: &RunFolder, batch: Vec<Statements>) -> Result<(), BoxError> {
        let (generation, revision) = folder.mark()?;
        folder.set_mark((generation, revision))?;
        // After an error the connection is not put back, so the next request opens the file anew.
        let id = file_id(self.path.metadata());
        let mut connection = match self.connection.take() {
            Some((connection, opened)) if opened == id && id.is_some() => connection,
            Some(_) | None => {
                let connection = Connection::open(&self.path)?;
                set_up(&connection)?;
                connection
            }
        };
        // SQLite trusts its cached pages by a count of commits, which a restored copy can reach again.
        connection.release_memory()?;
        if Instant::now() >= self.clean_at && !clean(&connection) {
            self.clean_at = Instant::now() + Duration::from_secs(20);
        }
        let mut it = Transaction::begin(&mut connection)?;
        // The mark may have been restored together with the file.
        let revision = self.last.map_or(revision, |ours| revision.max(ours.1));
        let is_replaced = it.is_replaced((generation, revision));
        // The folder was deleted, too, and a new process has taken itself for the first.
        let is_overlooked =
            it.began_unused && self.last.is_some_and(|ours| ours.0 != it.generation);
        if is_replaced || is_overlooked {
            let is_used = self.last.is_some() || has_other_users(&folder.users)?;
            if is_used {
                let path = self.path.display();
                tracing::warn!(%path, "the file was replaced: nothing is granted for max_ttl");
            }
            it.begin_generation(revision, !is_used)?;
        }
        for statements in batch {
            statements(&mut it)?;
        }
        // Before the commit, so that a kill cannot come between. The woken wait for the lock.
        if !it.changed.is_empty() {
            folder.notifier.notify(&it.changed)?;
        }
        let mark = (it.generation, it.revision);
        it.commit()?;
        folder.set_mark(mark)?;
        if self.last.replace(mark).is_none_or(|last| last.0 != mark.0) {
            self.waiters.lock().notify_all();
        }
        self.connection = Some((connection, id));
        Ok(())
    }

    fn classify(&self, error: &BoxError) -> StoreError {
        let text = format!("cannot use `{}`: {error}", self.path.display());
        let code = error
            .downcast_ref()
            .and_then(rusqlite::Error::sqlite_error_code);
        let is_full = error.downcast_ref().map(io::Error::kind) == Some(io::ErrorKind::StorageFull);
        if is_full || code == Some(ErrorCode::DiskFull) {
            StoreError::indeterminate(format!("{text}: make room on its disk"))
        } else if code == Some(ErrorCode::DatabaseBusy) {
            StoreError::unavailable(format!("{text}: another program must end its transaction"))
        } else if self.last.is_some() {
            // A running fleet waits for the file to be mended.
            StoreError::indeterminate(text)
        } else if matches!(
            code,
            Some(ErrorCode::NotADatabase | ErrorCode::DatabaseCorrupt)
        ) {
            StoreError::rejected(format!("{text}: name another file, or restore this one"))
        } else {
            StoreError::rejected(text)
        }
    }
}
