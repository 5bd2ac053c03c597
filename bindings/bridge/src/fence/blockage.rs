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
const CHECKS: u32 = 5;
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const MAX_NAMES: usize = 1024;

/// The latest locks that this node has fenced, with the Postgres process that ran each transaction.
#[derive(Default)]
pub(crate) struct Fenced(Mutex<BTreeMap<String, (Handle, Option<String>)>>);

impl Fenced {
    pub(super) fn record(&self, lock_name: &str, session: Option<String>) {
        let mut names = lock(&self.0);
        names.insert(lock_name.to_owned(), (new_handle(), session));
        if names.len() >= 2 * MAX_NAMES {
            let mut ages: Vec<_> = names.values().map(|(age, _)| *age).collect();
            let oldest_kept = *ages.select_nth_unstable(MAX_NAMES).1;
            names.retain(|_, (age, _)| *age >= oldest_kept);
        }
    }

    /// Completes if a transaction of this process keeps the lock from being acquired.
    pub(crate) async fn self_blockage(&self, node: &Node, name: &str) -> Error {
        let Some((_, session)) = lock(&self.0).get(name).cloned() else {
            return pending().await;
        };
        let is_ours = |error: &String| match &session {
            Some(pid) if error.contains("backend ") => error.contains(&format!("backend {pid} ")),
            _ => true,
        };
        let mut checks = 0;
        while checks < CHECKS {
            sleep(CHECK_INTERVAL).await;
            checks = blockage(node, name)
                .filter(is_ours)
                .map_or(0, |_| checks + 1);
        }
        let message = format!(
            "cannot acquire `{name}` again while the transaction that this process fenced with it \
             is still open; commit that transaction first, or hold the lock around all of it"
        );
        Error::new(Kind::Invalid, message)
    }
}
