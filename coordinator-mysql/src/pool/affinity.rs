//! Keeps a process on one server when a load balancer spreads its connections over several (I11).

use std::collections::BTreeMap;
use std::time::Duration;

use coordinator_backend_kit::Mutex;
use tokio::time::Instant;

/// Returning to a server within this time isn't a failover.
const MEMORY: Duration = Duration::from_mins(1);
/// After this many logins in a row to other servers, the wanted one counts as gone.
const MAX_MISSES: u32 = 32;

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
    is_balanced: bool,
    misses: u32,
}

impl Affinity {
    pub(crate) fn prefer(&self, server: u64) {
        self.0.lock().wanted = server;
    }

    /// Returns whether logins alternate between servers, and can still reach the wanted one.
    pub(crate) fn is_balanced(&self) -> bool {
        self.0.lock().is_balanced
    }

    /// Records a login, and returns whether to keep its connection.
    pub(super) fn admits(&self, server: u64) -> bool {
        let mut state = self.0.lock();
        state.reached.retain(|_, at| at.elapsed() < MEMORY);
        let is_known = state.reached.insert(server, Instant::now()).is_some();
        let has_returned = std::mem::replace(&mut state.latest, server) != server && is_known;
        if has_returned && !std::mem::replace(&mut state.is_balanced, true) {
            tracing::warn!(
                "connections to MySQL alternate between servers, so only those to one server are \
                 kept; make your load balancer use the other servers only for failover"
            );
        }
        if !state.is_balanced || server == state.wanted || state.wanted == 0 {
            state.misses = 0;
            return true;
        }
        state.misses += 1;
        if state.misses >= MAX_MISSES {
            *state = State::default();
        }
        !state.is_balanced
    }
}
