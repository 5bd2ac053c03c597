//! Runs the conformance checks with only the privileges from `role_sql`, in a schema that another
//! role owns.

use coordinator_postgres::{Cursors, PostgresConfig, Spill};

use coordinator_integration::postgres::store_of_guest;

fn plain(config: PostgresConfig) -> PostgresConfig {
    config
}

fn durable(config: PostgresConfig) -> PostgresConfig {
    config.spill(Spill::Always).cursors(Cursors::Counter)
}

coordinator_conformance::lock_backend! { leases, store_of_guest(plain).locks() }
coordinator_conformance::membership_store! { members, store_of_guest(plain).members() }
coordinator_conformance::checkpoint_store! { checkpoints, store_of_guest(plain).checkpoints() }
coordinator_conformance::cluster_bus! { durable_bus, store_of_guest(durable).bus() }
