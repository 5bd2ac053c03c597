//! Windows has no named pipes in the file system, so writers increment a counter in a file, and each
//! process polls it.

use std::collections::BTreeSet;
use std::fs::File;
use std::io;
use std::os::windows::fs::FileExt as _;
use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use super::SharedWaiters;
use crate::ownership::open_file;

/// What a failed [`Notifier::start`] was trying to do to the run folder.
pub(crate) const SETUP: &str = "watch for changes in";

const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Dropping this stops the polling thread and closes the file.
pub(crate) struct Notifier {
    counter: Arc<File>,
    waiters: SharedWaiters,
    /// The thread runs until the sender is dropped.
    poller: Option<(mpsc::Sender<()>, JoinHandle<()>)>,
}

/// The caller must hold the run folder's lock when calling either method.
impl Notifier {
    pub(crate) fn start(folder: &Path, waiters: SharedWaiters) -> io::Result<Self> {
        let counter = Arc::new(open_file(&folder.join("changes"), folder)?);
        let (stop, stopped) = mpsc::channel();
        let file = counter.clone();
        let poller_waiters = waiters.clone();
        let mut previous = read(&counter).ok();
        let thread = thread::Builder::new().spawn(move || {
            while stopped.recv_timeout(POLL_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                let current = read(&file).ok();
                if current.is_none() || current != previous {
                    poller_waiters.lock().notify_all();
                }
                previous = current;
            }
        })?;
        Ok(Self { counter, waiters, poller: Some((stop, thread)) })
    }

    pub(crate) fn notify(&self, channels: &BTreeSet<u64>) -> io::Result<()> {
        let next = read(&self.counter)?.wrapping_add(1);
        self.counter.seek_write(&next.to_le_bytes(), 0)?;
        // This process's own waiters needn't wait for the next poll.
        let waiters = self.waiters.lock();
        for channel in channels {
            waiters.notify(channel, None);
        }
        Ok(())
    }
}

impl Drop for Notifier {
    /// Waits for the thread, because the folder can't be deleted while the file is open.
    fn drop(&mut self) {
        if let Some((stop, thread)) = self.poller.take() {
            drop(stop);
            thread.join().ok();
        }
    }
}

/// An empty file reads as zero.
fn read(counter: &File) -> io::Result<u64> {
    let mut bytes = [0; 8];
    counter.seek_read(&mut bytes, 0)?;
    Ok(u64::from_le_bytes(bytes))
}
