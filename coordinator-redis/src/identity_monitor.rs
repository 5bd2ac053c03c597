//! Checks the store identity when the next renewal would be too late.
//!
//! - A lossless store resumes granting 2 s after a restart or failover, so a missing write must be
//!   reported sooner than that (I10). A failover doesn't always close connections, so a process
//!   that relies on a write to such a store polls it.
//! - A process that is configured with a higher `max_ttl` than the store's polls for a raise (I4).
//! - A new identity raises the holders' alarms, so that they renew under it and can hand off (I9).

use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use crate::connections::Connections;
use crate::identity::IdentityEvents;
use crate::store_status;

/// How often to look for checks that are due, while there may be any.
const TICK: Duration = Duration::from_millis(250);
/// A lossless identity is checked at the first tick after it has gone unchecked for this long.
const LOSSLESS_INTERVAL: Duration = Duration::from_millis(400);
const RAISE_INTERVAL: Duration = Duration::from_secs(1);
/// Keeps an unresponsive cluster node from delaying the checks on the others.
const CHECK_TIMEOUT: Duration = Duration::from_millis(500);

/// Runs until the backend is dropped. `reconnects` changes whenever the notification connection is
/// restored.
pub(crate) async fn run(
    weak: Weak<Connections>,
    events: Arc<IdentityEvents>,
    mut reconnects: watch::Receiver<u64>,
) {
    let mut monitor = Monitor { reconnected_at: None, polled_for_raise_at: Instant::now() };
    while let Some(connections) = weak.upgrade() {
        let DueChecks { keys, is_polling } = monitor.due(&connections);
        let checks = keys.into_iter().map(|key| check(&connections, key));
        join_all(checks).await;
        drop(connections);
        tokio::select! {
            biased;
            () = events.replaced.notified() => {
                if let Some(connections) = weak.upgrade() {
                    connections.notifier.notify_all();
                }
            }
            outcome = reconnects.changed() => match outcome {
                Ok(()) => monitor.reconnected_at = Some(Instant::now()),
                Err(_) => return,
            },
            () = sleep(TICK), if is_polling => {}
            () = events.lossless_write.notified(), if !is_polling => {}
        }
    }
}

struct Monitor {
    /// Every identity in use is checked after a reconnect, because this process may not have heard
    /// of a recent promise.
    reconnected_at: Option<Instant>,
    polled_for_raise_at: Instant,
}

struct DueChecks {
    /// The identity keys to check now.
    keys: Vec<Bytes>,
    /// Whether more checks may become due.
    is_polling: bool,
}

impl Monitor {
    fn due(&mut self, connections: &Connections) -> DueChecks {
        let identity_check = &connections.identity_check;
        let mut keys = Vec::new();
        let mut is_polling = identity_check.max_ttl() < identity_check.configured_max_ttl();
        if is_polling && self.polled_for_raise_at.elapsed() >= RAISE_INTERVAL {
            self.polled_for_raise_at = Instant::now();
            keys.push(connections.names.own_tag().identity());
        }
        for identity in identity_check.in_use() {
            let is_stale = self
                .reconnected_at
                .is_some_and(|reconnected_at| identity.checked_at < reconnected_at);
            is_polling |= is_stale || identity.is_lossless;
            let is_poll_due =
                || identity.is_lossless && identity.checked_at.elapsed() >= LOSSLESS_INTERVAL;
            if is_stale || is_poll_due() {
                keys.push(identity.key);
            }
        }
        DueChecks { keys, is_polling }
    }
}

async fn check(connections: &Connections, key: Bytes) {
    if let Ok(Err(error)) = timeout(CHECK_TIMEOUT, store_status::check(connections, key)).await {
        tracing::debug!(?error, "cannot check the store identity");
    }
}
