//! Each process reads from its own named pipe, and writers broadcast to all the pipes. Unlike
//! sockets, pipes work with paths of any length.

use std::collections::BTreeSet;
use std::fs::{self, File, Permissions};
use std::hash::{BuildHasher as _, RandomState};
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::{FileTypeExt as _, OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::thread;

use super::SharedWaiters;

/// What a failed [`Notifier::start`] was trying to do to the run folder.
pub(crate) const SETUP: &str = "create a pipe in";

/// This process's pipe. Dropping it stops the reader thread.
pub(crate) struct Notifier {
    folder: PathBuf,
    _writer: File,
}

/// Writes of up to 512 bytes are atomic. A full-size read means "anything may have changed", which
/// also covers pipe overflow.
const MAX_CHANNELS: usize = 64;
const CHANNEL_BYTES: usize = size_of::<u64>();

/// The caller must hold the run folder's lock when calling either method.
impl Notifier {
    pub(crate) fn start(folder: &Path, waiters: SharedWaiters) -> io::Result<Self> {
        let random = RandomState::new().hash_one(());
        let path = folder.join(format!("{}-{random:x}", std::process::id()));
        nix::unistd::mkfifo(&path, nix::sys::stat::Mode::S_IRUSR)?;
        // Override the umask so that processes running as other users can wake this one.
        fs::set_permissions(&path, Permissions::from_mode(0o622))?;
        // Open for both reading and writing, so neither `open` blocks waiting for a peer.
        let writer = File::options().read(true).write(true).open(&path)?;
        let mut reader = File::open(&path)?;

        thread::Builder::new().spawn(move || {
            let mut channels = [[0; CHANNEL_BYTES]; MAX_CHANNELS];
            loop {
                let read = reader.read(channels.as_flattened_mut());
                let waiters = waiters.lock();
                match read.map(|bytes| bytes / CHANNEL_BYTES) {
                    Ok(0) => return fs::remove_file(path),
                    Ok(MAX_CHANNELS) | Err(_) => waiters.notify_all(),
                    Ok(count) => {
                        for channel in &channels[..count] {
                            waiters.notify(&u64::from_le_bytes(*channel), None);
                        }
                    }
                }
            }
        })?;
        Ok(Self { folder: folder.to_owned(), _writer: writer })
    }

    pub(crate) fn notify(&self, channels: &BTreeSet<u64>) -> io::Result<()> {
        let bytes: Vec<_> =
            channels.iter().take(MAX_CHANNELS).flat_map(|channel| channel.to_le_bytes()).collect();
        let mut options = File::options();
        options.write(true).custom_flags(nix::libc::O_NONBLOCK);
        let entries = self.folder.read_dir()?.flatten();
        for pipe in entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_fifo())) {
            let written = options.open(pipe.path()).and_then(|mut pipe| pipe.write(&bytes));
            // The pipe has no reader, so its process has exited.
            if written.is_err_and(|error| error.raw_os_error() == Some(nix::libc::ENXIO)) {
                fs::remove_file(pipe.path()).ok();
            }
        }
        Ok(())
    }
}
