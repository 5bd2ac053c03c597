//! Looks for a promoted standby while the primary is unresponsive (P23).
//!
//! A primary that hangs or loses power doesn't close its connections. Leases with the default TTL
//! would expire before the session timed out.

use std::future::pending;
use std::time::Duration;

use coordinator_backend_kit::__private::PATIENCE;
use tokio::time::{sleep, timeout};

use super::Connections;
use crate::session::Session;

/// The timeout for each round of probes, so that a second dead host can't stall the search.
const ROUND_TIMEOUT: Duration = Duration::from_secs(5);

impl Connections {
    /// Waits until another host has replaced `session`'s server as the primary. Only call this
    /// while a statement is in flight. This method is cancel safe.
    pub(super) async fn until_superseded(&self, session: &Session) {
        if !self.target.has_several_hosts() {
            return pending().await;
        }
        sleep(PATIENCE).await;
        // Concurrent statements share one search.
        let _searching = self.promotion_search.lock().await;
        while !session.is_ended() {
            if !session.has_responded_within(PATIENCE) {
                let round = timeout(ROUND_TIMEOUT, Box::pin(self.finds_successor(session)));
                if round.await == Ok(true) {
                    return;
                }
            }
            sleep(PATIENCE).await;
        }
    }

    async fn finds_successor(&self, session: &Session) -> bool {
        let Some(candidate) = self.target.dial_other_primary(session).await else {
            return false;
        };
        let Some(identity) = self.store_identity_of(&candidate).await else {
            return false;
        };
        self.facts().control.is_some_and(|control| succeeds(&identity, &control.identity.data))
    }

    async fn store_identity_of(&self, session: &Session) -> Option<String> {
        let rows = session.query(&self.sql("select {schema}.memory()"), &[]).await.ok()?;
        rows.first()?.try_get(0).ok()
    }
}

/// Returns whether the store identity `theirs` is on a later timeline of the same cluster.
/// Identities start with `cluster/timeline/`, and timelines have a fixed width.
fn succeeds(theirs: &str, ours: &str) -> bool {
    let mut theirs = theirs.split('/');
    let mut ours = ours.split('/');
    let is_same_cluster = theirs.next() == ours.next();
    is_same_cluster && theirs.next() > ours.next()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// P23: a process must not switch from a slow server to a former or unrelated primary.
    #[test]
    fn only_a_later_timeline_of_the_same_cluster_succeeds() {
        let ours = "71/00000009/16400/birth";
        assert!(succeeds("71/0000000A/16400", ours));
        for other in ["71/00000009/16400", "71/00000001/16400", "72/0000000A/1"] {
            assert!(!succeeds(other, ours), "{other}");
        }
    }
}
