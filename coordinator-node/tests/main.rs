//! End-to-end node tests on the memory backend, in virtual time. They share one binary because
//! separate binaries would take longer to link than to run.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    reason = "tests fail by panicking"
)]

mod support;

mod bad_input;
mod broken_calls;
mod bus;
#[cfg(feature = "schedule")]
mod calendar;
mod clockless;
mod closures;
mod draining;
mod durable_messages;
mod durable_recipes;
mod election;
mod errors;
#[cfg(feature = "export")]
mod export;
mod failed_work;
mod failing_leaders;
mod handoff;
mod history;
mod idle_documents;
mod items;
mod late_join;
mod late_swaps;
mod leases_at_the_edge;
mod leases_under_faults;
mod lock;
mod lock_waits;
mod logins;
mod long_ttl;
mod many_shards;
mod member_names;
mod members;
mod members_by_bus;
#[cfg(feature = "memory")]
mod memory_urls;
#[cfg(feature = "metrics")]
mod metrics;
mod placement;
mod planner;
mod quiet;
mod recovery;
#[cfg(feature = "schedule")]
mod reports;
mod reshard_interval;
mod restarts;
mod runtimes;
#[cfg(feature = "schedule")]
mod schedule;
mod sharded_topics;
mod shards;
mod shards_at_the_edge;
mod shards_under_faults;
mod shared_locks;
mod shutdown;
mod spans;
mod stalls;
mod ticks;
mod topic_consumers;
mod transfer;
mod unconfirmed;
mod vote;
mod vote_at_the_edge;
mod work_forms;
