//! Shard scenarios (H).

mod late_swaps;
mod lost_plans;
