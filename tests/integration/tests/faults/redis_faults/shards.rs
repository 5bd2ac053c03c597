//! Shard scenarios (H).

mod lost_plans;
