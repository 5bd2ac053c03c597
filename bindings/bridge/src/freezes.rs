//! Notices that the process was frozen while it held nothing, as a serverless function is between
//! requests. The node then has to reconnect and rejoin, which is no reason for a warning.

use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use crate::leases::Leases;

/// Twice the longest interval at which the watchdog ticks.
const MIN_FREEZE: Duration = Duration::from_secs(2);
const RECOVERY_TIME: Duration = Duration::from_secs(2);

/// How the warnings that a freeze causes begin. A thawed node also discovers what happened in the
/// meantime, such as data loss or a changed certificate, and that must remain a warning.
const SYMPTOMS: [&str; 5] = [
    "the application was unresponsive",
    "async runtime stalled",
    "heartbeat failed",
    "membership lost",
    "a connection to Redis stopped responding",
];

pub(crate) struct Freezes {
    leases: Arc<Leases>,
    /// By the wall clock, because the monotonic one can stop with the machine.
    last_tick: SystemTime,
    thawed_at: Option<Instant>,
}

impl Freezes {
    pub(crate) fn new(leases: Arc<Leases>) -> Self {
        Self { leases, last_tick: SystemTime::now(), thawed_at: None }
    }

    /// Records that the process is running.
    pub(crate) fn tick(&mut self) {
        if self.last_tick.elapsed().is_ok_and(|gap| gap >= MIN_FREEZE) {
            self.thawed_at = self.leases.is_empty().then(Instant::now);
        }
        self.last_tick = SystemTime::now();
    }

    /// Returns whether a harmless freeze explains this warning.
    pub(crate) fn explains(&mut self, warning: &str) -> bool {
        self.tick();
        self.thawed_at.is_some_and(|thawed_at| thawed_at.elapsed() < RECOVERY_TIME)
            && SYMPTOMS.iter().any(|symptom| warning.starts_with(symptom))
    }
}
