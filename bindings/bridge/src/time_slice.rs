//! Limits how long a host works through a batch under a lease before it asks the node's thread again.
//!
//! Waiting for that answer lets an event loop handle signals and the watchdog's pings, and lets a
//! service's other threads take their turns.

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use crate::table::lock;

/// A round trip takes about 2% of this.
const LENGTH: Duration = Duration::from_millis(5);

/// Counts the host's requests to close the node or stop a service. They only take effect on the
/// node's thread, so each one ends every slice.
#[derive(Default)]
pub(crate) struct Stops {
    count: AtomicU64,
    is_closing: AtomicBool,
}

impl Stops {
    pub(crate) fn add(&self) {
        self.count.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn add_close(&self) {
        self.is_closing.store(true, Ordering::Relaxed);
        self.add();
    }

    /// Returns whether every lease is about to drain, if it hasn't already.
    pub(crate) fn is_closing(&self) -> bool {
        self.is_closing.load(Ordering::Relaxed)
    }

    fn count(&self) -> u64 {
        self.count.load(Ordering::Relaxed)
    }
}

#[derive(Default)]
pub(crate) struct TimeSlice(Mutex<State>);

#[derive(Default)]
struct State {
    stops: u64,
    /// When the host started its first item. However busy it is, it gets at least that one.
    began: Option<Instant>,
}

impl TimeSlice {
    pub(crate) fn renew(&self, stops: &Stops) {
        *lock(&self.0) = State { stops: stops.count(), began: None };
    }

    /// Returns whether the host may start another item.
    pub(crate) fn allows_item(&self, stops: &Stops) -> bool {
        let mut state = lock(&self.0);
        let now = Instant::now();
        state.stops == stops.count() && now - *state.began.get_or_insert(now) < LENGTH
    }
}
