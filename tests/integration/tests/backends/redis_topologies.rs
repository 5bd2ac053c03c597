//! Conformance checks and topology-specific tests for Cluster and Sentinel.
//! `COORDINATOR_TEST_REDIS_CLIENTS` selects the client library.
//!
//! Checks that inject store faults are skipped, because the single-server and failover tests cover
//! them.

mod batches;
mod fixture;
mod load;
mod messages;
mod moves;
mod sharded;

use coordinator_redis::RedisConfig;

use self::fixture::store;

fn live(config: RedisConfig) -> RedisConfig {
    config
}

fn durable(config: RedisConfig) -> RedisConfig {
    config.durable(true)
}

fn live_and_plain(config: RedisConfig) -> RedisConfig {
    config.sharded(false)
}

fn durable_and_plain(config: RedisConfig) -> RedisConfig {
    config.durable(true).sharded(false)
}

mod cluster {
    use super::{durable, live, store};
    use coordinator_harness::redis::shared_cluster as url;

    coordinator_conformance::lock_backend! { lock_backend, store(url, live).locks() }
    coordinator_conformance::membership_store! { membership_store, store(url, live).members() }
    coordinator_conformance::assignment_store! { assignment_store, store(url, live).planning() }
    coordinator_conformance::checkpoint_store! { checkpoint_store, store(url, live).checkpoints() }
    coordinator_conformance::cluster_bus! { live_bus, store(url, live).bus() }
    coordinator_conformance::cluster_bus! { durable_bus, store(url, durable).bus() }

    mod extended {
        use super::super::{durable_and_plain, live_and_plain, store};
        use super::url;

        coordinator_conformance::cluster_bus! { plain_live_bus, store(url, live_and_plain).bus() }
        coordinator_conformance::cluster_bus! { plain_durable_bus, store(url, durable_and_plain).bus() }
    }
}

mod sentinel {
    use super::{live, store};
    use coordinator_harness::redis::shared_sentinels as url;

    coordinator_conformance::lock_backend! { lock_backend, store(url, live).locks() }
    coordinator_conformance::membership_store! { membership_store, store(url, live).members() }
    coordinator_conformance::checkpoint_store! { checkpoint_store, store(url, live).checkpoints() }
    coordinator_conformance::cluster_bus! { live_bus, store(url, live).bus() }
}
