//! E: elections by lease and by vote, scenarios specific to Redis.

mod cut_off;
mod ends;
mod promoted;
mod restarts;
mod sentinels;
mod stalled;
mod votes;

use std::time::Duration;

use crate::common::elections::{LEAD, TTL, campaigning};

/// The maximum TTL, and so the quarantine, in tests that wait it out.
const QUARANTINE: Duration = Duration::from_secs(2);
