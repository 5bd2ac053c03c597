//! Selects the Redis client that tests run on.

use std::env;

/// `redis` or `fred`.
const WANTED: &str = "COORDINATOR_TEST_REDIS_CLIENTS";

/// All clients of the backend. The first is the default.
const ALL: [&str; 2] = ["redis", "fred"];

/// The client for the fault and topology tests, by its name in URLs. To cover both clients, run
/// those tests once for each. Conformance on a single server always runs on both.
///
/// # Panics
/// If the variable doesn't name exactly one client.
pub fn wanted_client() -> &'static str {
    env::var(WANTED).map_or(ALL[0], |wanted| named(&wanted))
}

fn named(wanted: &str) -> &'static str {
    let index = ALL.iter().position(|client| *client == wanted);
    assert!(
        index.is_some(),
        "{WANTED} is `{wanted}`; set it to one of {ALL:?}, and run the tests once for each"
    );
    ALL[index.unwrap_or_default()]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_is_selected_by_name() {
        assert_eq!(ALL.map(named), ALL);
    }

    #[test]
    #[should_panic = "once for each"]
    fn a_list_is_rejected_so_that_no_client_is_silently_left_out() {
        named("redis,fred");
    }
}
