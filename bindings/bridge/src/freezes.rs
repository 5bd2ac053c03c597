//! Notices that the process was frozen while it held nothing, as a serverless function is between
//! requests. The node then has to reconnect and rejoin, which is no reason for a warning.

use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use crate::leases::Leases;

/// Twice the longest interval at which the watchdog ticks.
const MIN_FREEZE: Duration = Duration::from_secs(2);
const RECOVERY_TIME: Duration = Duration::from_secs(2);

/// The log targets that report stalls, and the loss of the membership or a connection.
const AFFECTED: [&str; 7] = [
    "coordinator_bridge::watchdog",
    "coordinator_node::runtime::clock",
    "coordinator_node::members::driver",
    "coordinator_postgres",
    "coordinator_redis",
    "coordinator_mysql",
    "coordinator_kubernetes",
];

pub(crate) struct Freezes {
    leases: Arc<Leases>,
    /// By the wall clock, because the monotonic one can stop with the machine.
    last_tick: SystemTime,
    thawed: Option<Instant>,
}

impl Freezes {
    pub(crate) fn new(leases: Arc<Leases>) -> Self {
        Self {
            leases,
            last_tick: SystemTime::now(),
            thawed: None,
        }
    }

    /// Records that the process is running.
    pub(crate) fn tick(&mut self) {
        if self.last_tick.elapsed().is_ok_and(|it| it >= MIN_FREEZE) {
            self.thawed = self.leases.is_empty().then(Instant::now);
        }
        self.last_tick = SystemTime::now();
    }

    /// Returns whether a harmless freeze explains a warning from this target.
    pub(crate) fn explain(&mut self, target: &str) -> bool {
        self.tick();
        self.thawed.is_some_and(|at| at.elapsed() < RECOVERY_TIME)
            && AFFECTED.iter().any(|it| target.starts_with(it))
    }
}
