//! Verifies that the conformance kit's restart and disconnect checks catch defects planted in the
//! Postgres and Redis backends.

#![allow(clippy::panic, reason = "test helpers panic on failure")]

use std::sync::Arc;
use std::time::Duration;

use coordinator_conformance::{Check, Fixture, Outcome};
use coordinator_core::{
    Acquisition, Backend, Claim, Feed, FeedEvent, FencingToken, LockBackend, LockError, async_trait,
};
use coordinator_harness::Redis;
use coordinator_intercept::{Interceptor, intercept_with};
use coordinator_servers::Binaries;
use tokio::time::timeout;

macro_rules! planted_faults {
    ($store:ident) => {
        mod $store {
            use coordinator_conformance::{assignments, bus, checkpoints, lock, members};
            use coordinator_integration::planted::Defect;
            use coordinator_integration::$store::defective_store;

            use super::{assert_rejects, with_closing_feeds, with_locks_that_fail_open};

            #[tokio::test]
            async fn a_restart_that_loses_leases_is_rejected() {
                let fixture = defective_store(Defect::RestartLosesData).locks();
                let check = "tokens_rise_over_a_restart";
                assert_rejects(lock::CHECKS, check, fixture, "the holder after a restart").await;
            }

            #[tokio::test]
            async fn a_restart_that_loses_members_is_rejected() {
                let fixture = defective_store(Defect::RestartLosesData).members();
                let check = "incarnations_rise_over_a_restart";
                assert_rejects(members::CHECKS, check, fixture, "live after a restart").await;
            }

            #[tokio::test]
            async fn a_restart_that_loses_assignments_is_rejected() {
                let fixture = defective_store(Defect::RestartLosesData).planning();
                let check = "epochs_rise_over_a_restart";
                assert_rejects(assignments::CHECKS, check, fixture, "document after").await;
            }

            #[tokio::test]
            async fn a_restart_that_loses_checkpoints_is_rejected() {
                let fixture = defective_store(Defect::RestartLosesData).checkpoints();
                let check = "positions_survive_a_restart";
                assert_rejects(checkpoints::CHECKS, check, fixture, "`save` with stale token 4")
                    .await;
            }

            #[tokio::test]
            async fn a_grant_while_disconnected_is_rejected() {
                let fixture = defective_store(Defect::Client(with_locks_that_fail_open)).locks();
                let check = "a_cut_client_is_not_answered";
                assert_rejects(lock::CHECKS, check, fixture, "a timeout while disconnected").await;
            }

            #[tokio::test]
            async fn a_feed_that_ends_when_disconnected_is_rejected() {
                let fixture = defective_store(Defect::Client(with_closing_feeds)).bus();
                let check = "a_cut_feed_says_so_and_comes_back";
                assert_rejects(bus::CHECKS, check, fixture, "the end of the feed").await;
            }
        }
    };
}

planted_faults!(postgres);
planted_faults!(redis);

/// Asserts that the check fails with a message that contains `words`.
async fn assert_rejects<P: ?Sized + 'static>(
    checks: &[Check<P>],
    name: &str,
    fixture: Fixture<P>,
    words: &str,
) {
    let Some(check) = checks.iter().find(|check| check.name == name) else {
        panic!("there is no check `{name}`");
    };
    match check.run(fixture).await {
        Outcome::Failed(failure) => assert!(failure.to_string().contains(words), "{failure}"),
        Outcome::Passed => panic!("`{name}` accepted the planted defect"),
        // Skipping is only acceptable without a server, which the harness has already reported.
        Outcome::Skipped { reason } => assert!(!has_servers(), "{reason}"),
    }
}

fn has_servers() -> bool {
    Binaries::find().is_ok() && Redis::version().is_some()
}

fn with_locks_that_fail_open(backend: Backend) -> Backend {
    intercept_with(backend, Arc::new(FailsOpen))
}

/// Grants the lease locally if the store does not respond.
struct FailsOpen;

#[async_trait]
impl Interceptor for FailsOpen {
    async fn acquire(
        &self,
        store: &dyn LockBackend,
        claim: &Claim,
    ) -> Result<Acquisition, LockError> {
        match timeout(Duration::from_secs(1), store.acquire(claim)).await {
            Ok(Ok(response)) => Ok(response),
            Ok(Err(_)) | Err(_) => Ok(Acquisition::Granted(FencingToken::new(1))),
        }
    }
}

fn with_closing_feeds(backend: Backend) -> Backend {
    intercept_with(backend, Arc::new(ClosesFeeds))
}

/// Ends a feed when its connection is lost, instead of reconnecting.
struct ClosesFeeds;

#[async_trait]
impl Interceptor for ClosesFeeds {
    async fn next_event(&self, feed: &mut dyn Feed) -> Option<FeedEvent> {
        let event = feed.next().await;
        event.filter(|event| *event != FeedEvent::Disconnected)
    }
}
