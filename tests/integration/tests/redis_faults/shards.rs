//! H: shards.

mod lost_plans;
