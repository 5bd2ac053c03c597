//! E: elections by lease and by vote, scenarios specific to Redis.

mod cut_off;
mod ends;
mod promoted;
mod restarts;
mod sentinels;
mod stalled;
mod votes;

use crate::common::elections::{AT_ONCE, CUT_OFF, LEAD, TTL, campaigning};
