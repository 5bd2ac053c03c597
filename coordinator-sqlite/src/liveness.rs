//! Liveness proofs, which let other processes detect that this one has died (R5).
//!
//! A process holds an exclusive lock on its own file in the run folder. The kernel releases that
//! lock when the process, and any forked child that still has the descriptor, has exited. Process
//! IDs play no part, so this also works across PID namespaces.

use std::collections::BTreeMap;
use std::fs::{self, File, Metadata};
use std::hash::{BuildHasher as _, RandomState};
use std::io::{ErrorKind, Write as _};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::Duration;
use std::{future, mem, thread};

use coordinator_backend_kit::Mutex;
use tokio::sync::watch;

use crate::clock;
use crate::fork::delay_forks;
use crate::ownership::{open_existing, open_file, open_for_locking, sibling};

const FILE_PREFIX: &str = "alive-";

static IS_WITHHELD: AtomicBool = AtomicBool::new(false);
/// One entry for each thread that is waiting for a lock. Such a wait can't be canceled, so all
/// backends share these threads. Each thread ends when the watched process closes its file.
static WATCHED: LazyLock<Mutex<BTreeMap<String, watch::Sender<()>>>> =
    LazyLock::new(Mutex::default);

/// Stops this process from issuing liveness proofs, so its leases and memberships outlive it until
/// they expire. Call this before connecting if the work runs in child processes.
pub fn withhold_liveness_proofs() {
    IS_WITHHELD.store(true, Ordering::SeqCst);
}

pub(crate) struct Liveness {
    database: Arc<Path>,
    folder: PathBuf,
    max_ttl: Duration,
    /// Identifies the running kernel. File locks and inode numbers mean nothing to other kernels.
    boot: Option<u64>,
    own_file: Mutex<Option<LockedFile>>,
}

impl Liveness {
    pub(crate) fn new(database: Arc<Path>, max_ttl: Duration) -> Self {
        let (_, uptime) = clock::now();
        Self {
            folder: sibling(&database, "-run"),
            database,
            max_ttl,
            boot: uptime.map(|uptime| uptime.boot),
            own_file: Mutex::default(),
        }
    }

    pub(crate) fn is_supported(&self) -> bool {
        self.boot.is_some()
    }

    /// Returns this process's proof. Creates the file on first use, and again if it was deleted.
    pub(crate) fn proof(&self) -> Option<String> {
        if !self.is_supported() || IS_WITHHELD.load(Ordering::SeqCst) {
            return None;
        }
        let mut own_file = self.own_file.lock();
        if !own_file.as_ref().is_some_and(|file| self.is_in_place(&file.proof)) {
            self.delete_old_files();
            *own_file = self.create();
        }
        own_file.as_ref().map(|file| file.proof.clone())
    }

    /// Deletes this process's file, which doesn't look like a death.
    pub(crate) fn withdraw(&self) {
        *self.own_file.lock() = None;
    }

    /// Returns `true` only if the very file that `proof` describes is unlocked and still in place.
    /// A missing or replaced file proves nothing.
    pub(crate) fn is_dead(&self, proof: &str) -> bool {
        // Check the path last, because a process that is merely disconnecting deletes its file
        // before unlocking it.
        self.open(proof)
            .is_some_and(|file| file.try_lock_shared().is_ok() && self.is_in_place(proof))
    }

    /// Waits until the file is unlocked. Never returns if the file can't be watched, which leaves
    /// the caller to wait for expiry.
    pub(crate) async fn wait_for_death(&self, proof: &str) {
        if let Some(mut unlocked) = self.watch(proof) {
            // The thread signals by dropping the sender.
            unlocked.changed().await.ok();
        }
        if !self.is_dead(proof) {
            future::pending::<()>().await;
        }
    }

    fn watch(&self, proof: &str) -> Option<watch::Receiver<()>> {
        // A forked child inherits the entries, but not their threads.
        let name = format!("{}/{proof}", std::process::id());
        let mut watched = WATCHED.lock();
        if let Some(sender) = watched.get(&name) {
            return Some(sender.subscribe());
        }
        let file = self.open(proof)?;
        let key = name.clone();
        let wait = move || {
            while file.lock_shared().is_err_and(|error| error.kind() == ErrorKind::Interrupted) {}
            let _no_forks = delay_forks();
            WATCHED.lock().remove(&key);
        };
        thread::Builder::new().name("coordinator-watch".into()).spawn(wait).ok()?;
        let (sender, receiver) = watch::channel(());
        watched.insert(name, sender);
        Some(receiver)
    }

    fn create(&self) -> Option<LockedFile> {
        let id = RandomState::new().hash_one(());
        let path = self.path(id);
        let file = open_file(&path, &self.database).ok()?;
        file.try_lock().ok()?;
        Some(LockedFile {
            proof: self.describe(id, &file.metadata().ok()?)?,
            path,
            file: Some(file),
        })
    }

    /// Deletes the files of processes that have been dead for `max_ttl`, whose leases have all
    /// expired. The first process to find a file unlocked writes a byte to it to record the time.
    fn delete_old_files(&self) {
        let clean = |path: &Path| {
            let mut file = open_existing(path).ok()?;
            file.try_lock_shared().ok()?;
            let metadata = file.metadata().ok()?;
            if metadata.len() == 0 {
                return file.write_all(b"\n").ok();
            }
            let age = metadata.modified().ok()?.elapsed().ok()?;
            if age > self.max_ttl { fs::remove_file(path).ok() } else { None }
        };
        for entry in self.folder.read_dir().into_iter().flatten().flatten() {
            if entry.file_name().to_string_lossy().starts_with(FILE_PREFIX) {
                clean(&entry.path());
            }
        }
    }

    /// Opens the file that `proof` describes, unless another file has taken its name.
    fn open(&self, proof: &str) -> Option<File> {
        let id = id_of(proof)?;
        let file = open_for_locking(&self.path(id)).ok()?;
        (self.describe(id, &file.metadata().ok()?)? == proof).then_some(file)
    }

    fn is_in_place(&self, proof: &str) -> bool {
        let found = id_of(proof).and_then(|id| self.describe(id, &self.path(id).metadata().ok()?));
        found.as_deref() == Some(proof)
    }

    /// Builds a file's proof. An inode number can't be reused while the file is open, so no copy
    /// has the same proof while the process is alive.
    fn describe(&self, id: u64, metadata: &Metadata) -> Option<String> {
        let boot = self.boot?;
        let (device, inode) = device_and_inode(metadata)?;
        Some(format!("{id:x}-{boot:x}-{device:x}-{inode:x}"))
    }

    fn path(&self, id: u64) -> PathBuf {
        self.folder.join(format!("{FILE_PREFIX}{id:x}"))
    }
}

fn id_of(proof: &str) -> Option<u64> {
    let (id, _) = proof.split_once('-')?;
    u64::from_str_radix(id, 16).ok()
}

#[cfg(unix)]
#[expect(clippy::unnecessary_wraps, reason = "matches the other platforms")]
fn device_and_inode(metadata: &Metadata) -> Option<(u64, u64)> {
    use std::os::unix::fs::MetadataExt as _;
    Some((metadata.dev(), metadata.ino()))
}

#[cfg(not(unix))]
fn device_and_inode(_: &Metadata) -> Option<(u64, u64)> {
    None
}

struct LockedFile {
    proof: String,
    path: PathBuf,
    file: Option<File>,
}

impl Drop for LockedFile {
    /// Work may outlive the backend, so closing the file must not look like a death. If the file
    /// was moved, it might be moved back, so it stays locked until the process exits.
    fn drop(&mut self) {
        let Some(file) = self.file.take() else {
            return;
        };
        fs::remove_file(&self.path).ok();
        if !is_unlinked(&file) {
            mem::forget(file);
        }
    }
}

fn is_unlinked(file: &File) -> bool {
    #[cfg(unix)]
    let has_no_links = |metadata| std::os::unix::fs::MetadataExt::nlink(&metadata) == 0;
    #[cfg(not(unix))]
    let has_no_links = |_| false;
    file.metadata().is_ok_and(has_no_links)
}
