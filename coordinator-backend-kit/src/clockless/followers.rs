//! Tracks what this process is waiting for, so that a waiter's periodic reads cost no requests.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use coordinator_core::Moment;

/// Reads bypass the mirror for this long after the first wait.
const WARM_UP: Duration = Duration::from_secs(1);

/// Keeps a topic followed for as long as it exists.
pub(super) type Following = Arc<Moment>;

/// The time at which this process began waiting for each topic.
#[derive(Default)]
pub(super) struct Followers(BTreeMap<String, Following>);

impl Followers {
    pub(super) fn follow(&mut self, topic: String, now: Moment) -> Following {
        self.0.entry(topic).or_insert_with(|| Arc::new(now)).clone()
    }

    pub(super) fn is_followed(&self, topic: &str, now: Moment) -> bool {
        self.0.get(topic).is_some_and(|since| now.since(**since) >= WARM_UP)
    }

    pub(super) fn prune(&mut self) {
        self.0.retain(|_, since| Arc::strong_count(since) > 1);
    }
}
