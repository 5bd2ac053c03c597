//! Detects code that waits for a lock which its own open transaction has fenced (F1).

use std::collections::BTreeMap;
use std::future::pending;
use std::sync::Mutex;
use std::time::Duration;

use coordinator_node::__private::blockage;
use coordinator_node::Node;
use tokio::time::sleep;

use crate::error::{Error, Kind};
use crate::table::{Handle, lock, new_handle};

/// The transaction may belong to another request in this process, which commits soon.
const CHECKS: u32 = 10;
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const MAX_NAMES: usize = 1024;

/// The locks that this node fenced when it last held them, by name.
#[derive(Default)]
pub(crate) struct Fenced(Mutex<BTreeMap<String, FencedLock>>);

struct FencedLock {
    /// Increases with each fence, so that the oldest entries can be evicted.
    sequence: Handle,
    /// The Postgres process that ran the transaction.
    session: Option<String>,
}

impl Fenced {
    pub(super) fn record(&self, locks: Vec<String>, session: Option<&str>) {
        let mut names = lock(&self.0);
        for name in locks {
            let fenced = FencedLock { sequence: new_handle(), session: session.map(str::to_owned) };
            names.insert(name, fenced);
        }
        if names.len() >= 2 * MAX_NAMES {
            let mut sequences: Vec<_> = names.values().map(|fenced| fenced.sequence).collect();
            let (_, oldest_kept, _) = sequences.select_nth_unstable(MAX_NAMES);
            names.retain(|_, fenced| fenced.sequence >= *oldest_kept);
        }
    }

    /// Call this after acquiring the locks, which proves that earlier transactions have ended.
    pub(crate) fn forget(&self, locks: &[String]) {
        let mut names = lock(&self.0);
        for name in locks {
            names.remove(name);
        }
    }

    /// Completes if one of this process's own transactions keeps blocking one of the locks. `name`
    /// is the name of the whole request.
    pub(crate) async fn self_blockage(&self, node: &Node, name: &str, locks: &[String]) -> Error {
        let sessions: Vec<_> = locks
            .iter()
            .filter_map(|name| lock(&self.0).get(name).map(|fenced| fenced.session.clone()))
            .collect();
        if sessions.is_empty() {
            return pending().await;
        }
        // MySQL names the blocker only for users with extra privileges.
        let is_ours = |error: &String| {
            let is_named = |pid: &String| error.contains(&format!("backend {pid} "));
            sessions.iter().any(|session| session.as_ref().is_none_or(is_named))
        };

        let mut checks = 0;
        while checks < CHECKS {
            sleep(CHECK_INTERVAL).await;
            let is_blocked = blockage(node, name).as_ref().is_some_and(is_ours);
            checks = if is_blocked { checks + 1 } else { 0 };
        }
        let message = format!(
            "gave up waiting for `{name}`, which an open transaction has fenced; if that is your \
             own, commit that transaction first, or hold the lock around all of it"
        );
        Error::new(Kind::Timeout, message)
    }
}
