//! Generates a world's settings from its seed.

use std::ops::Range;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::super::bounds::Timing;
use super::super::faults::Class;

/// A seeded generator of world settings.
#[derive(Debug)]
pub(super) struct Draw(StdRng);

impl Draw {
    pub(super) fn new(seed: u64) -> Self {
        Self(StdRng::seed_from_u64(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ 0x0005_71d5))
    }

    pub(super) fn chance(&mut self, probability: f64) -> bool {
        self.0.random_bool(probability)
    }

    pub(super) fn number(&mut self, range: Range<usize>) -> usize {
        self.0.random_range(range)
    }

    /// Picks a fleet size from 3 to 25, biased toward small fleets.
    pub(super) fn members(&mut self) -> usize {
        match self.number(0..100) {
            0..62 => 3,
            62..84 => self.number(4..6),
            84..96 => self.number(6..10),
            _ => self.number(10..26),
        }
    }

    /// Picks the number of temporary members.
    pub(super) fn reserves(&mut self, members: usize) -> usize {
        self.number(1..2 + members / 2)
    }

    /// Picks a consistent set of timing parameters.
    pub(super) fn timing(&mut self) -> Timing {
        // A longer TTL costs fewer heartbeats per second of virtual time.
        let seconds = [3, 10, 10, 15, 20][self.number(0..5)];
        let ttl = Duration::from_secs(seconds);
        let max_ttl = (ttl * [1, 1, 2][self.number(0..3)]).min(Duration::from_secs(30));
        let drain = Duration::from_millis([800, 2_000, 4_000][self.number(0..3)]);
        Timing {
            ttl,
            max_ttl,
            drain,
            delay: ttl / [5, 5, 2, 1][self.number(0..4)],
            set_back: ttl / 3,
            ..Timing::default()
        }
    }

    /// Picks the maximum message latency. It is often zero, which is the cheapest to simulate.
    pub(super) fn latency(&mut self) -> Duration {
        match self.number(0..10) {
            0..7 => Duration::ZERO,
            7..9 => Duration::from_millis(3),
            _ => Duration::from_millis(40),
        }
    }
}

/// Faults that apply to any fleet.
pub(super) const ANY: [(Class, u32); 28] = [
    (Class::Crash, 6),
    (Class::RestartSameId, 4),
    (Class::RestartNewId, 3),
    (Class::Leave, 4),
    (Class::Pause, 6),
    (Class::SlowMember, 3),
    (Class::Delay, 2),
    (Class::Loss, 3),
    (Class::OneWayOut, 3),
    (Class::OneWayIn, 3),
    (Class::Partition, 4),
    (Class::HalfOpen, 3),
    (Class::ReplyLost, 3),
    (Class::LateRequests, 10),
    (Class::StoreOutage, 2),
    (Class::StoreSilent, 2),
    (Class::StoreRestart, 2),
    (Class::StoreDataLoss, 2),
    (Class::FailOver, 2),
    (Class::CancelledCall, 4),
    (Class::ClockRate, 2),
    (Class::ClockJump, 2),
    (Class::WallForward, 2),
    (Class::WallBack, 1),
    (Class::MassJoin, 2),
    (Class::MassLeave, 2),
    (Class::RollingRestart, 2),
    (Class::FailingWork, 2),
];

/// Faults that keep work from stopping promptly.
pub(super) const WORK: [(Class, u32); 2] = [(Class::WedgedWork, 4), (Class::SlowDrain, 4)];

/// Bus faults.
pub(super) const BUS: [(Class, u32); 4] =
    [(Class::Duplication, 3), (Class::Reordering, 3), (Class::BusCut, 3), (Class::BusSplit, 3)];

/// Faults that affect member and shard records.
pub(super) const RECORDS: [(Class, u32); 2] = [(Class::RecordDeleted, 2), (Class::LateWrite, 3)];
