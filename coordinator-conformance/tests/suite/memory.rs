//! Runs every check against the memory backend, in both virtual time and real time.

use coordinator_conformance::{Fixture, Skip};
use coordinator_core::Backend;

use crate::support::Stores;

/// Runs the memory backend in virtual time with all faults. The macros must not shadow this name.
fn fixture() -> Fixture<Backend> {
    let stores = Stores::default();
    let connections = stores.clone();
    Fixture::from(async move |namespace: &str| connections.connect(namespace))
        .faults(stores)
        .virtual_time()
        .expect_skips([Skip::NotDurable, Skip::NoSecondProcess])
}

/// Runs the memory backend with a durable bus, in virtual time with all faults.
fn durable_memory() -> Fixture<Backend> {
    let stores = Stores::durable();
    let connections = stores.clone();
    Fixture::from(async move |namespace: &str| connections.connect(namespace))
        .faults(stores)
        .virtual_time()
        .expect_skips([Skip::Durable, Skip::NoSecondProcess])
}

/// Runs the memory backend in real time without faults, like an external server.
fn memory_in_real_time() -> Fixture<Backend> {
    let stores = Stores::default();
    Fixture::from(async move |namespace: &str| stores.connect(namespace))
        .expect_skips(Skip::NO_FAULTS)
        .expect_skips([Skip::NotDurable, Skip::NoSecondProcess])
}

coordinator_conformance::backend!(in_virtual_time, fixture());
coordinator_conformance::cluster_bus!(durable, durable_memory().bus());
coordinator_conformance::backend!(in_real_time, memory_in_real_time());
