//! Wakes the waiters of all processes. Each reads a named pipe, and a writer tells every pipe what
//! it changes. Unlike sockets, pipes work with paths of any length.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::{io, thread};

use coordinator_backend_kit::{Mutex, Waiters};

pub(crate) type SharedWaiters = Arc<Mutex<Waiters<u64>>>;

/// Stands for a record or topic in a notification. A collision only wakes somebody in vain.
pub(crate) fn channel(name: &str) -> u64 {
    xxhash_rust::xxh3::xxh3_64(name.as_bytes())
}

/// The pipe of this process. Its reader ends when this is dropped.
#[cfg(unix)]
pub(crate) struct Notifier {
    folder: PathBuf,
    _writer: std::fs::File,
}

/// A write of up to 512 bytes is atomic. That many at once stand for "anything may have changed",
/// which also covers a pipe that has overflowed.
#[cfg(unix)]
const MAX_CHANNELS: usize = 64;

/// Both functions need the lock of the folder.
#[cfg(unix)]
impl Notifier {
    pub(crate) fn start(folder: PathBuf, waiters: SharedWaiters) -> io::Result<Self> {
        let random = std::hash::BuildHasher::hash_one(&std::hash::RandomState::new(), ());
        let path = folder.join(format!("{}-{random:x}", std::process::id()));
        nix::unistd::mkfifo(&path, nix::sys::stat::Mode::S_IRUSR)?;
        // Whatever the umask, other users of the file must be able to wake this one.
        std::fs::set_permissions(&path, std::os::unix::fs::PermissionsExt::from_mode(0o622))?;
        // With both directions open, neither call waits for the other end.
        let writer = std::fs::File::options()
            .read(true)
            .write(true)
            .open(&path)?;
        let mut reader = std::fs::File::open(&path)?;
        thread::Builder::new().spawn(move || {
            let mut channels = [[0; 8]; MAX_CHANNELS];
            loop {
                let read = io::Read::read(&mut reader, channels.as_flattened_mut());
                match (read.map(|bytes| bytes / 8), waiters.lock()) {
                    (Ok(0), _) => return std::fs::remove_file(path),
                    (Ok(MAX_CHANNELS) | Err(_), waiters) => waiters.notify_all(),
                    (Ok(count), waiters) => {
                        for channel in &channels[..count] {
                            waiters.notify(&u64::from_le_bytes(*channel), None);
                        }
                    }
                }
            }
        })?;
        Ok(Self {
            folder,
            _writer: writer,
        })
    }

    pub(crate) fn notify(&self, channels: &BTreeSet<u64>) -> io::Result<()> {
        use std::os::unix::fs::{FileTypeExt as _, OpenOptionsExt as _};
        let channels = channels.iter().take(MAX_CHANNELS);
        let bytes: Vec<_> = channels.flat_map(|it| it.to_le_bytes()).collect();
        let mut options = std::fs::File::options();
        options.write(true).custom_flags(nix::libc::O_NONBLOCK);
        let entries = self.folder.read_dir()?.flatten();
        for pipe in entries.filter(|it| it.file_type().is_ok_and(|it| it.is_fifo())) {
            let opened = options.open(pipe.path());
            let written = opened.and_then(|mut pipe| io::Write::write(&mut pipe, &bytes));
            // Nobody reads it, so its process has ended.
            if written.is_err_and(|error| error.raw_os_error() == Some(nix::libc::ENXIO)) {
                std::fs::remove_file(pipe.path()).ok();
            }
        }
        Ok(())
    }
}

/// Without named pipes in the file system, waiters poll.
#[cfg(not(unix))]
pub(crate) struct Notifier(SharedWaiters);

#[cfg(not(unix))]
impl Notifier {
    pub(crate) fn start(_: PathBuf, waiters: SharedWaiters) -> io::Result<Self> {
        let weak = Arc::downgrade(&waiters);
        thread::Builder::new().spawn(move || {
            while weak.upgrade().map(|it| it.lock().notify_all()).is_some() {
                thread::sleep(std::time::Duration::from_millis(50));
            }
        })?;
        Ok(Self(waiters))
    }

    #[expect(clippy::unnecessary_wraps, reason = "as on Unix")]
    pub(crate) fn notify(&self, _: &BTreeSet<u64>) -> io::Result<()> {
        self.0.lock().notify_all();
        Ok(())
    }
}
