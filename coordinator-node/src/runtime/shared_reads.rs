//! Lets concurrent callers share a read, so that a burst of them sends only a few requests.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use coordinator_backend_kit::Mutex;

use crate::runtime::portable::timeout;

/// The reads in progress, by subject.
pub(crate) struct SharedReads<K, T>(Mutex<BTreeMap<K, Weak<Subject<T>>>>);

struct Subject<T> {
    /// The number of reads that have started.
    started: AtomicU64,
    /// The last successful read's number and result. It is locked during each read.
    latest: tokio::sync::Mutex<Option<(u64, T)>>,
}

impl<K: Ord + Clone, T: Clone> SharedReads<K, T> {
    pub(crate) fn new() -> Self {
        Self(Mutex::default())
    }

    /// Returns the result of a read that started during this call, which may be another caller's.
    ///
    /// Waits at most `max_wait` for earlier callers, because one of them may not be polled.
    pub(crate) async fn run<E>(
        &self,
        key: K,
        max_wait: Duration,
        read: impl Future<Output = Result<T, E>>,
    ) -> Result<T, E> {
        let caller = self.join(key);
        let subject = &caller.subject;
        let earlier_reads = subject.started.load(Ordering::SeqCst);
        let Ok(mut latest) = timeout(max_wait, subject.latest.lock()).await else {
            return read.await;
        };
        if let Some((number, value)) = &*latest
            && *number > earlier_reads
        {
            return Ok(value.clone());
        }
        let number = subject.started.fetch_add(1, Ordering::SeqCst) + 1;
        let value = read.await?;
        // A caller that joins after this point needs a later read anyway.
        if Arc::strong_count(subject) > 1 {
            *latest = Some((number, value.clone()));
        }
        Ok(value)
    }

    fn join(&self, key: K) -> Caller<'_, K, T> {
        let mut subjects = self.0.lock();
        let entry = subjects.entry(key.clone()).or_default();
        let subject = entry.upgrade().unwrap_or_else(|| {
            Arc::new(Subject { started: AtomicU64::new(0), latest: tokio::sync::Mutex::new(None) })
        });
        *entry = Arc::downgrade(&subject);
        Caller { subject, _cleanup: Cleanup { reads: self, key } }
    }
}

/// The fields are dropped in order, so the last caller finds its subject gone.
struct Caller<'a, K: Ord, T> {
    subject: Arc<Subject<T>>,
    _cleanup: Cleanup<'a, K, T>,
}

struct Cleanup<'a, K: Ord, T> {
    reads: &'a SharedReads<K, T>,
    key: K,
}

impl<K: Ord, T> Drop for Cleanup<'_, K, T> {
    fn drop(&mut self) {
        let mut subjects = self.reads.0.lock();
        if subjects.get(&self.key).is_some_and(|subject| subject.strong_count() == 0) {
            subjects.remove(&self.key);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use futures_util::FutureExt as _;
    use futures_util::future::join_all;
    use tokio::time::sleep;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[tokio::test(start_paused = true)]
    async fn callers_share_the_next_read_but_not_the_one_in_flight() {
        let (reads, count) = (SharedReads::new(), AtomicU64::new(0));
        let read = async || {
            let number = count.fetch_add(1, Ordering::SeqCst);
            sleep(SECOND).await;
            Ok::<_, ()>(number)
        };
        let results = join_all((0..4).map(|_| reads.run("a", SECOND * 5, read()))).await;
        assert_eq!(results, [Ok(0), Ok(1), Ok(1), Ok(1)]);
        assert!(reads.0.lock().is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn a_caller_that_is_not_polled_only_delays_the_others() {
        let reads = SharedReads::new();
        let mut stuck = Box::pin(reads.run("a", SECOND, pending::<Result<u8, ()>>()));
        assert!(stuck.as_mut().now_or_never().is_none());
        assert_eq!(reads.run("a", SECOND, async { Ok::<_, ()>(1) }).await, Ok(1));
    }
}
