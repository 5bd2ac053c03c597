//! Tracks until when, by the store's own clock, this node used each store identity (J11).

use coordinator_core::Moment;

/// Times are Unix milliseconds. An identity is named by its
/// [`intact_since`](coordinator_core::StoreTime::intact_since).
#[derive(Default)]
pub(crate) struct StoreActivity {
    identity: Option<u64>,
    /// The latest time recorded under `identity`.
    latest: u64,
    /// The latest time recorded under any identity before it.
    earlier: u64,
    /// The time that was recorded last, and the steady clock's reading then.
    reference: Option<(u64, Moment)>,
}

impl StoreActivity {
    /// Records a reading of the store's clock, or the start of an attempt.
    #[cfg(feature = "schedule")]
    pub(crate) fn record(&mut self, identity: Option<u64>, time: u64, now: Moment) {
        if identity != self.identity {
            self.identity = identity;
            self.earlier = self.earlier.max(std::mem::take(&mut self.latest));
        }
        self.latest = self.latest.max(time);
        self.reference = Some((time, now));
    }

    /// Returns the latest time that was recorded under an identity before this one, or 0.
    pub(crate) fn latest_before(&self, identity: u64) -> u64 {
        if self.identity == Some(identity) { self.earlier } else { self.earlier.max(self.latest) }
    }

    /// Estimates the store's time. Returns 0 if nothing has been recorded.
    pub(crate) fn estimate(&self, now: Moment) -> u64 {
        self.reference.map_or(0, |(time, at)| {
            time.saturating_add(u64::try_from(now.since(at).as_millis()).unwrap_or(u64::MAX))
        })
    }
}
