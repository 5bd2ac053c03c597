//! The names of namespaces. A name ends with the `max_ttl` that its check asks the fixture for.

use std::hash::{BuildHasher, RandomState};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// The `max_ttl` of a namespace whose records must outlast their check on any machine.
pub(crate) const UNHURRIED_TTL: Duration = Duration::from_mins(10);

const UNHURRIED: &str = "_u";
const ELSEWHERE: &str = "_b";
/// Followed by the `max_ttl` in seconds.
const SECONDS: &str = "_q";

/// Returns the `max_ttl` with which to open a namespace. This is `usual`, as in
/// [`Fixture::max_ttl`](crate::Fixture::max_ttl), or ten minutes if the check fills a group. Without
/// it, on a slow store or a busy machine the first members expire before the last have joined, and
/// the check ends with [`Skip::TooSlow`](crate::Skip::TooSlow).
///
/// With [`Fixture::adjustable_max_ttl`](crate::Fixture::adjustable_max_ttl), every check chooses its
/// own value.
///
/// ```
/// # use std::time::Duration;
/// # let namespace = "any";
/// let max_ttl = coordinator_conformance::max_ttl_for(namespace, Duration::from_secs(30));
/// ```
pub fn max_ttl_for(namespace: &str, usual: Duration) -> Duration {
    let namespace = namespace.strip_suffix(ELSEWHERE).unwrap_or(namespace);
    if namespace.ends_with(UNHURRIED) {
        return UNHURRIED_TTL;
    }
    namespace
        .rsplit_once(SECONDS)
        .and_then(|(_, seconds)| seconds.parse().ok())
        .map_or(usual, Duration::from_secs)
}

/// Returns a namespace that no other check uses, in this run or any other on the same store.
pub(crate) fn fresh() -> String {
    static COUNT: AtomicU64 = AtomicU64::new(0);
    let count = COUNT.fetch_add(1, Ordering::Relaxed);
    let run = RandomState::new().hash_one(std::process::id());
    format!("conformance_{run:016x}_{count}")
}

/// Another namespace with the same `max_ttl`.
pub(crate) fn elsewhere(namespace: &str) -> String {
    format!("{namespace}{ELSEWHERE}")
}

/// Another namespace, with a `max_ttl` of [`UNHURRIED_TTL`].
pub(crate) fn unhurried(namespace: &str) -> String {
    format!("{namespace}{UNHURRIED}")
}

/// Another namespace, with this `max_ttl`.
pub(crate) fn with_max_ttl(namespace: &str, seconds: u64) -> String {
    format!("{namespace}{SECONDS}{seconds}")
}
