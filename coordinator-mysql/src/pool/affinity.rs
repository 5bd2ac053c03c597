//! Keeps a process on one server when a load balancer spreads its connections over several (I11).

use std::collections::BTreeMap;
use std::time::Duration;

use coordinator_backend_kit::Mutex;
use tokio::time::Instant;

/// Returning to a server within this time isn't a failover.
const ALTERNATION_WINDOW: Duration = Duration::from_mins(1);
/// After this many logins in a row to other servers, the wanted one counts as gone.
const MAX_MISSES: u32 = 32;
/// The same limit if logins haven't alternated lately, so that an old event can't delay a failover.
const MAX_MISSES_WHEN_STEADY: u32 = 4;

/// Servers are identified by their fingerprints.
#[derive(Default)]
pub(crate) struct Affinity(Mutex<State>);

#[derive(Default)]
struct State {
    /// The server that the store's identity names.
    wanted: u64,
    latest: u64,
    /// When each server was last reached.
    reached: BTreeMap<u64, Instant>,
    /// When a login last returned to an earlier server.
    alternated_at: Option<Instant>,
    misses: u32,
}

impl Affinity {
    pub(crate) fn prefer(&self, server: u64) {
        self.0.lock().wanted = server;
    }

    /// Returns whether logins alternate between servers, and can still reach the wanted one.
    pub(crate) fn is_balanced(&self) -> bool {
        self.0.lock().alternated_at.is_some()
    }

    /// Records a login, and returns whether to keep its connection.
    pub(super) fn admits(&self, server: u64) -> bool {
        let mut state = self.0.lock();
        state.reached.retain(|_, at| at.elapsed() < ALTERNATION_WINDOW);
        let is_known = state.reached.insert(server, Instant::now()).is_some();
        let has_returned = is_known && state.latest != server;
        state.latest = server;
        let has_begun_alternating = has_returned && state.alternated_at.is_none();
        if has_returned {
            state.alternated_at = Some(Instant::now());
        }
        if has_begun_alternating {
            tracing::warn!(
                "connections to MySQL alternate between servers, so only those to one server are \
                 kept; make your load balancer use the other servers only for failover"
            );
        }

        if state.alternated_at.is_none() || server == state.wanted || state.wanted == 0 {
            state.misses = 0;
            return true;
        }
        state.misses += 1;
        let is_steady = state.alternated_at.is_some_and(|at| at.elapsed() >= ALTERNATION_WINDOW);
        let max_misses = if is_steady { MAX_MISSES_WHEN_STEADY } else { MAX_MISSES };
        if state.misses >= max_misses {
            *state = State::default();
        }
        state.alternated_at.is_none()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn logins_until_failover(affinity: &Affinity) -> usize {
        (0..100).take_while(|_| !affinity.admits(3)).count() + 1
    }

    #[tokio::test(start_paused = true)]
    async fn only_recent_alternation_delays_a_failover() {
        for (age, expected) in [(Duration::ZERO, 32), (ALTERNATION_WINDOW, 4)] {
            let affinity = Affinity::default();
            affinity.prefer(1);
            assert_eq!([1, 2, 1].map(|server| affinity.admits(server)), [true; 3]);
            tokio::time::advance(age).await;
            assert_eq!(logins_until_failover(&affinity), expected);
        }
    }
}
