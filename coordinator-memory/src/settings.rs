//! Store settings.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Duration;

use coordinator_core::{Moment, StoreId};

use crate::feed_queue::Limits;
use crate::observe::Observer;

/// Settings that can't be changed after the store is built.
#[derive(Debug, Clone)]
pub(crate) struct Settings {
    pub(crate) name: StoreId,
    pub(crate) seed: u64,
    pub(crate) start_time: Moment,
    pub(crate) max_ttl: Duration,
    pub(crate) lease_retention: Duration,
    pub(crate) retention: Duration,
    pub(crate) trust_empty_store: bool,
    pub(crate) history: usize,
    pub(crate) observer: Option<Observer>,
    pub(crate) request_timeout: Duration,
    pub(crate) payload_limit: Option<usize>,
    pub(crate) feed_limits: Limits,
}

impl Settings {
    /// Tells this store's cursors from those of a store with other settings. It isn't random,
    /// because runs must be reproducible.
    pub(crate) fn fingerprint(&self) -> u64 {
        let mut hasher = DefaultHasher::new();
        (self.name.as_str(), self.seed, self.start_time).hash(&mut hasher);
        hasher.finish()
    }
}
