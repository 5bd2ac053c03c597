//! Selects the Redis clients that tests run on.

use std::env;

/// `redis`, `fred`, or both with a comma between.
const WANTED: &str = "COORDINATOR_TEST_REDIS_CLIENTS";

/// All clients of the backend.
const ALL: [&str; 2] = ["redis", "fred"];

/// The clients for the fault and topology tests, by their names in URLs. To save time, the default
/// is only the most common client; an environment variable can name others. Conformance on a single
/// server always runs on both.
///
/// # Panics
/// If the variable names no client.
pub fn wanted_clients() -> Vec<&'static str> {
    let wanted = env::var(WANTED).unwrap_or_else(|_| ALL[0].to_owned());
    let mut clients = ALL.to_vec();
    clients.retain(|client| wanted.split(',').any(|wanted| wanted.trim() == *client));
    assert!(!clients.is_empty(), "{WANTED}={wanted} names no client");
    clients
}
