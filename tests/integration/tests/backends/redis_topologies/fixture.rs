//! Conformance fixtures for servers that run for the lifetime of the test process.

use std::sync::Arc;
use std::time::Duration;

use coordinator_conformance::{Fixture, Skip, inherited_address, max_ttl_for};
use coordinator_core::Backend;
use coordinator_harness::redis::wanted_client;
use coordinator_redis::{ClientKind, RedisBackend, RedisConfig};

/// The maximum TTL in conformance namespaces.
const MAX_TTL: Duration = Duration::from_secs(20);

/// The timeout for each call.
const MAX_WAIT: Duration = Duration::from_secs(30);

/// Adjusts the store's configuration.
pub(crate) type Change = fn(RedisConfig) -> RedisConfig;

/// Returns a fixture that connects to whichever namespaces the checks request.
pub(crate) fn store(url: fn() -> Option<String>, change: Change) -> Fixture<Backend> {
    // This blocks briefly if the shared servers have to be started first.
    let url = inherited_address().or_else(url);
    let address = url.clone();
    let durable = change(RedisConfig::new("")).durable;
    let connect = async move |namespace: &str| {
        let config = RedisConfig::new(url.clone()?).client(client()).namespace(namespace);
        let config =
            change(config.max_ttl(max_ttl_for(namespace, MAX_TTL)).trust_empty_store(true));
        let backend = RedisBackend::connect(config).await;
        let backend = backend.expect("the backend should connect");
        Some(Arc::new(Backend::from(backend)))
    };
    Fixture::shared(connect)
        .adjustable_max_ttl()
        .patience(MAX_WAIT)
        .expect_skips(Skip::NO_FAULTS)
        .expect_skips([if durable { Skip::Durable } else { Skip::NotDurable }])
        .expect_skips(address.is_none().then_some(Skip::NoPart))
        .address(move |_| address.clone().expect("the check has connected"))
}

/// Returns the client library selected for this test run.
pub(crate) fn client() -> ClientKind {
    wanted_client().parse().expect("a valid client name")
}

/// Returns a unique namespace.
pub(crate) fn fresh_name() -> String {
    format!("n{:032x}", rand::random::<u128>())
}
