//! Keeps a client's knowledge of the primary recent enough for its shortest TTL (I8).
//!
//! Once a holder has switched to a new primary, its lease lasts for more than half a TTL on the old
//! one. Any reply that depends on that lease's expiry therefore comes at least half a TTL after the
//! Sentinels began to name the new primary.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use coordinator_backend_kit::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

pub(super) struct Freshness {
    shortest_ttl: Mutex<Option<Duration>>,
    last_query_failed: AtomicBool,
    /// When the last successful query began, or `None` while the Sentinels are unreachable.
    confirmed_at: watch::Sender<Option<Instant>>,
}

impl Freshness {
    pub(super) fn new() -> Self {
        Self {
            shortest_ttl: Mutex::default(),
            last_query_failed: AtomicBool::new(false),
            confirmed_at: watch::Sender::new(None),
        }
    }

    pub(super) fn note_ttl(&self, ttl: Duration) {
        let mut shortest = self.shortest_ttl.lock();
        *shortest = Some(shortest.unwrap_or(ttl).min(ttl));
    }

    /// Records a query that didn't contradict the current primary.
    pub(super) fn record_query(&self, began: Instant, has_majority: bool) {
        // A single failure may only mean that an idle connection was closed.
        let failed_before = self.last_query_failed.swap(!has_majority, Ordering::Relaxed);
        self.confirmed_at.send_modify(|confirmed_at| {
            if has_majority {
                *confirmed_at = Some(began);
            } else if failed_before {
                *confirmed_at = None;
            }
        });
    }

    /// Returns whether to query the Sentinels now. This is early enough that a busy client doesn't
    /// have to wait.
    pub(super) fn is_query_due(&self) -> bool {
        let snapshot = (*self.shortest_ttl.lock(), *self.confirmed_at.borrow());
        matches!(snapshot, (Some(ttl), Some(confirmed_at)) if confirmed_at.elapsed() >= ttl / 4)
    }

    /// Waits for a query that began less than half a TTL ago, unless the Sentinels are unreachable.
    /// Calls `request_query` whenever it has to wait for another.
    pub(super) async fn wait(&self, request_query: impl Fn()) {
        let Some(ttl) = *self.shortest_ttl.lock() else {
            return;
        };
        let now = Instant::now();
        let mut confirmed_at = self.confirmed_at.subscribe();
        let is_stale = |at: Instant| now.saturating_duration_since(at) >= ttl / 2;
        while confirmed_at.borrow_and_update().is_some_and(is_stale) {
            request_query();
            drop(confirmed_at.changed().await);
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;
    use tokio::time::advance;

    use super::*;

    const TTL: Duration = Duration::from_millis(800);

    async fn confirmed_ago(age: Duration) -> Freshness {
        let freshness = Freshness::new();
        for ttl in [TTL * 10, TTL, TTL * 20] {
            freshness.note_ttl(ttl);
        }
        freshness.record_query(Instant::now(), true);
        advance(age).await;
        freshness
    }

    #[tokio::test(start_paused = true)]
    async fn a_query_is_due_before_replies_have_to_wait_for_it() {
        for (age, expected) in
            [(TTL / 5, (false, false)), (TTL / 3, (true, false)), (TTL / 2, (true, true))]
        {
            let freshness = confirmed_ago(age).await;
            let waits = freshness.wait(|| {}).now_or_never().is_none();
            assert_eq!((freshness.is_query_due(), waits), expected, "{age:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_query_that_began_too_long_ago_does_not_end_the_wait() {
        let (long_ago, freshness) = (Instant::now(), confirmed_ago(TTL).await);
        let mut wait = Box::pin(freshness.wait(|| {}));
        freshness.record_query(long_ago + TTL / 4, true);
        assert!(wait.as_mut().now_or_never().is_none());
        freshness.record_query(Instant::now(), true);
        assert!(wait.now_or_never().is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn nothing_waits_once_the_sentinels_are_known_to_be_unreachable() {
        let freshness = confirmed_ago(TTL).await;
        let mut wait = Box::pin(freshness.wait(|| {}));
        for _ in 0..2 {
            assert!(wait.as_mut().now_or_never().is_none());
            freshness.record_query(Instant::now(), false);
        }
        advance(TTL).await;
        assert!(wait.now_or_never().is_some());
        assert!(freshness.wait(|| {}).now_or_never().is_some());
    }
}
