//! E: elections by lease, scenarios specific to Postgres.

mod cut_off;
mod ends;
mod promoted;
mod restarts;
mod restored;
mod stalled;
mod terminated;

use crate::common::elections::{KEPT_TTL, LEAD, TTL, campaigning, campaigning_with, candidate};
