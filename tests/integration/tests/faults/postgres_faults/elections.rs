//! Postgres-specific lease election scenarios (E).

mod exits;
mod half_open;
mod promoted;
mod restarts;
mod restored;
mod stalled;
mod terminated;

use crate::postgres_faults::common::elections::{
    KEPT_TTL, LEAD, TTL, campaigning, campaigning_with, candidate,
};
