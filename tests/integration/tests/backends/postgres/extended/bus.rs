//! The conformance checks for the bus, in each of its other modes.

use coordinator_postgres::{Cursors, PostgresConfig, Spill};

use coordinator_integration::postgres::store;

fn never(config: PostgresConfig) -> PostgresConfig {
    config.spill(Spill::Never)
}

fn watermark(config: PostgresConfig) -> PostgresConfig {
    config.spill(Spill::Always)
}

fn counter(config: PostgresConfig) -> PostgresConfig {
    config.spill(Spill::Always).cursors(Cursors::Counter)
}

coordinator_conformance::cluster_bus! { never_bus, store(never).bus() }
coordinator_conformance::cluster_bus! { watermark_bus, store(watermark).bus() }
coordinator_conformance::cluster_bus! { counter_bus, store(counter).bus() }
