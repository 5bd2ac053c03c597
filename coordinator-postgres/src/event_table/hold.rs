//! Paces the claims of a shard that waits for the others to catch up with it (C12).

use std::time::Duration;

use coordinator_backend_kit::Mutex;

const MIN_PAUSE: Duration = Duration::from_millis(25);
const MAX_PAUSE: Duration = Duration::from_millis(500);

/// The pause before the next claim, which doubles for as long as claims are held.
#[derive(Debug, Default)]
pub(super) struct Hold(Mutex<Option<Duration>>);

impl Hold {
    pub(super) fn record(&self, is_held: bool) {
        let mut pause = self.0.lock();
        *pause = is_held.then(|| pause.map_or(MIN_PAUSE, |last| (last * 2).min(MAX_PAUSE)));
    }

    /// Returns `None` unless the last claim was held.
    pub(super) fn pause(&self) -> Option<Duration> {
        *self.0.lock()
    }
}
