//! The settings that a seed selects.

use std::time::Duration;

use rand::RngExt;
use rand::rngs::StdRng;

pub(super) const GROUP: &str = "g";
pub(super) const KEYSPACE: &str = "orders";
pub(super) const SHARDS: u16 = 3;

/// Something that every node does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Workload {
    Election,
    Locks,
    Semaphore,
    Shards,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Scenario {
    pub(super) workloads: &'static [Workload],
    pub(super) hosts: usize,
    pub(super) ttl: Duration,
    pub(super) max_ttl: Duration,
    pub(super) latency: Duration,
    pub(super) faults: u32,
    pub(super) has_static_names: bool,
    /// Whether wall clocks differ by hours and are stepped. Otherwise, they differ by less than
    /// `max_ttl`.
    pub(super) is_skewed: bool,
    pub(super) loses_data: bool,
}

impl Scenario {
    pub(super) fn draw(random: &mut StdRng) -> Self {
        use Workload::{Election, Locks, Semaphore, Shards};
        let ttl = Duration::from_secs(pick(random, &[1, 2, 4, 10, 25]));
        Self {
            workloads: match random.random_range(0..20) {
                0 => &[Election, Locks, Semaphore, Shards],
                1..4 => &[Semaphore],
                4..11 => &[Election, Locks],
                _ => &[Shards],
            },
            hosts: pick(random, &[2, 2, 2, 2, 3, 3, 3, 4]),
            ttl,
            max_ttl: ttl * pick(random, &[2, 2, 3, 6]) / 2,
            latency: Duration::from_millis(pick(random, &[1, 5, 20])),
            faults: random.random_range(5..15),
            has_static_names: random.random_bool(0.5),
            is_skewed: random.random_bool(0.85),
            loses_data: random.random_bool(0.6),
        }
    }

    /// Returns how long recovery may take. This allows for two quarantines, the eviction of a
    /// missing member (G7), a planner that resigns (S9), and the fixed timeouts and backoffs.
    pub(super) fn recovery_limit(&self) -> Duration {
        self.max_ttl * 3 + self.ttl * 10 + Duration::from_secs(30)
    }
}

pub(super) fn pick<T: Copy>(random: &mut StdRng, options: &[T]) -> T {
    options[random.random_range(0..options.len())]
}

pub(super) fn up_to(random: &mut StdRng, limit: Duration) -> Duration {
    random.random_range(Duration::ZERO..=limit)
}
