//! H: shards.

mod checkpoints;
mod crashes;
mod handoffs;
pub(crate) mod workers;

use std::time::Duration;

use super::kit;

pub(crate) const TTL: Duration = Duration::from_secs(1);

pub(crate) const SERVE: &str = "shards k 6";
