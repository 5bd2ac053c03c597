//! Redis-specific election scenarios (E).

mod disconnects;
mod promoted;
mod restarts;
mod sentinels;
mod stalled;
mod succession;
mod votes;

use std::time::Duration;

use crate::redis_faults::common::elections::{LEAD, TTL, campaigning};

/// The `max_ttl` for tests that wait out a quarantine.
const QUARANTINE: Duration = Duration::from_secs(2);
