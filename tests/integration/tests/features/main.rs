//! Every feature on every store, through the public API.
//!
//! The table below generates one test per cell and round-trip time, such as
//! `rtt_0ms::semaphore::redis`. It also generates the manual's support table. Each row lists its
//! cells, its function in [`scenarios`], and its title in the manual.
#![cfg(unix)]

mod cell;
mod fleet;
mod ledger;
#[macro_use]
mod macros;
mod manual;
mod scenarios;
mod servers;
mod table;
mod upgrades;

use crate::table::Support::{self, No, With, Yes};

const DURABLE: Support = With("durable=true");

features! {
    // SQLite, Postgres, PgBouncer, Redis, Sentinel, Cluster, MySQL, Kubernetes, memory
    [Yes, Yes,     Yes,     Yes,     Yes,     Yes,     Yes, Yes, Yes    ] elections::election "[Elections](elections-and-locks.md)"
    [Yes, Yes,     Yes,     Yes,     Yes,     Yes,     Yes, Yes, Yes    ] elections::failover "Failover after a crash"
    [Yes, Yes,     DURABLE, Yes,     Yes,     Yes,     Yes, Yes, Yes    ] elections::transfer "Leadership transfer"
    [Yes, Yes,     DURABLE, Yes,     Yes,     Yes,     Yes, Yes, Yes    ] elections::resign "Asking a leader to resign"
    [Yes, Yes,     DURABLE, Yes,     Yes,     Yes,     Yes, Yes, Yes    ] elections::drain "Asking a member to drain"
    [Yes, Yes,     DURABLE, Yes,     Yes,     Yes,     Yes, No,  Yes    ] elections::votes "[Vote-based elections](voting.md)"
    [Yes, Yes,     Yes,     Yes,     Yes,     Yes,     Yes, Yes, Yes    ] locks::lock "[Locks](elections-and-locks.md)"
    [Yes, Yes,     Yes,     Yes,     Yes,     Yes,     Yes, Yes, Yes    ] locks::semaphore "Semaphores"
    [Yes, Yes,     Yes,     Yes,     Yes,     Yes,     Yes, Yes, Yes    ] locks::read_write_lock "Read-write locks"
    [Yes, Yes,     Yes,     Yes,     Yes,     Yes,     Yes, Yes, Yes    ] locks::multi_lock "Multi-locks"
    [No,  Yes,     Yes,     Yes,     Yes,     Yes,     Yes, No,  No     ] fences::fenced_writes "[Writes fenced by the store](fencing.md)"
    [Yes, Yes,     Yes,     Yes,     Yes,     Yes,     Yes, Yes, Yes    ] members::membership "[Membership](shards.md#membership)"
    [Yes, Yes,     Yes,     Yes,     Yes,     Yes,     Yes, Yes, Yes    ] shards::fixed_shards "[Shards](shards.md)"
    [Yes, Yes,     Yes,     Yes,     Yes,     Yes,     Yes, Yes, Yes    ] shards::dense_shards "Dense shards"
    [Yes, Yes,     Yes,     Yes,     Yes,     Yes,     Yes, Yes, Yes    ] shards::checkpoints "Checkpoints"
    [Yes, Yes,     Yes,     Yes,     Yes,     Yes,     Yes, Yes, Yes    ] shards::items "[Named items](shards.md#named-items)"
    [Yes, Yes,     Yes,     Yes,     Yes,     Yes,     Yes, Yes, Yes    ] shards::controls "[Operator controls](shards.md#operator-controls)"
    [Yes, Yes,     Yes,     Yes,     Yes,     Yes,     Yes, Yes, Yes    ] shards::resize "Resizing a keyspace"
    [Yes, Yes,     Yes,     Yes,     Yes,     Yes,     Yes, Yes, Yes    ] schedules::schedule "[Schedules](schedules.md)"
    [Yes, Yes,     Yes,     Yes,     Yes,     Yes,     Yes, Yes, Yes    ] schedules::spread_schedule "Spread schedules"
    [Yes, Yes,     Yes,     Yes,     Yes,     Yes,     Yes, Yes, Yes    ] schedules::schedule_set "[Schedule sets](schedules.md#schedule-sets)"
    [Yes, Yes,     DURABLE, Yes,     Yes,     Yes,     Yes, No,  Yes    ] bus::live_bus "[Message bus](bus.md)"
    [No,  DURABLE, DURABLE, DURABLE, DURABLE, DURABLE, No,  No,  DURABLE] bus::durable_bus "Durable messages"
    [Yes, Yes,     DURABLE, Yes,     Yes,     Yes,     Yes, No,  Yes    ] bus::sharded_topic "Sharded topics"

    rtt_1s: [election failover fixed_shards dense_shards]
}
