//! Runs the suite as a third-party backend author would, in real time with a list of expected
//! skips.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::{fmt, io};

use coordinator_conformance::{Fixture, Skip};
use coordinator_core::{
    Acquisition, Claim, FencingToken, Holder, Key, LockBackend, LockCapabilities, LockError,
    MemberId, Release, Renewal, StoreId, async_trait,
};
use coordinator_memory::MemoryStore;

/// A third-party lock backend with the default capabilities, so it doesn't wake waiters.
struct AcmeLocks(Arc<dyn LockBackend>);

impl fmt::Debug for AcmeLocks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("AcmeLocks").field(&self.0.store()).finish()
    }
}

impl AcmeLocks {
    /// Connects to a server shared by all tests in this process.
    async fn dial(namespace: &str) -> io::Result<Self> {
        static SERVER: OnceLock<Mutex<BTreeMap<String, MemoryStore>>> = OnceLock::new();
        // Yield, as a real handshake would.
        tokio::task::yield_now().await;
        let server = SERVER.get_or_init(Mutex::default);
        let mut namespaces = server.lock().unwrap_or_else(PoisonError::into_inner);
        let store = namespaces
            .entry(namespace.to_owned())
            .or_insert_with(|| MemoryStore::builder().name(namespace).build());
        let locks = store.connect("acme").locks;
        locks.map(Self).ok_or_else(|| io::ErrorKind::Unsupported.into())
    }
}

#[async_trait]
impl LockBackend for AcmeLocks {
    async fn acquire(&self, claim: &Claim) -> Result<Acquisition, LockError> {
        self.0.acquire(claim).await
    }

    async fn renew(&self, claim: &Claim, token: FencingToken) -> Result<Renewal, LockError> {
        self.0.renew(claim, token).await
    }

    async fn release(
        &self,
        claim: &Claim,
        token: FencingToken,
        next: Option<&MemberId>,
    ) -> Result<Release, LockError> {
        self.0.release(claim, token, next).await
    }

    async fn holder(&self, key: &Key) -> Result<Option<Holder>, LockError> {
        self.0.holder(key).await
    }

    async fn alarm(&self, _: &Claim, _: FencingToken) -> Result<(), LockError> {
        std::future::pending().await
    }

    fn capabilities(&self) -> LockCapabilities {
        LockCapabilities::new()
    }

    fn store(&self) -> StoreId {
        self.0.store()
    }
}

/// The macro must not shadow this name.
fn fixture(plain: Fixture<dyn LockBackend>) -> Fixture<dyn LockBackend> {
    plain.expect_skips(Skip::NO_FAULTS).expect_skips([
        Skip::NoWakes,
        Skip::NotFair,
        Skip::NoSecondProcess,
    ])
}

coordinator_conformance::lock_backend!(
    acme,
    fixture(Fixture::from(async |namespace: &str| AcmeLocks::dial(namespace).await.unwrap()))
);

#[test]
fn a_skip_fails_until_its_own_reason_is_listed() {
    let run = |listed| {
        let fixture =
            Fixture::from(async |namespace: &str| AcmeLocks::dial(namespace).await.unwrap())
                .expect_skips([listed]);
        #[expect(
            clippy::useless_conversion,
            reason = "the macros do this, and the types must be inferred through it"
        )]
        coordinator_conformance::lock::test("tokens_rise_over_a_restart", Fixture::from(fixture))
    };
    let failure = run(Skip::NoCut).unwrap_err().to_string();
    let line = ".expect_skips([coordinator_conformance::Skip::NoRestart])";
    assert!(failure.contains(line), "{failure}");
    run(Skip::NoRestart).unwrap();
}

/// A check is skipped only if the backend or fixture cannot support it, and always with a reason.
#[test]
fn a_missing_capability_is_reported_as_skipped() {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
    let report = runtime.block_on(coordinator_conformance::lock::check_all(fixture(
        Fixture::from(async |namespace: &str| AcmeLocks::dial(namespace).await.unwrap()),
    )));
    let failures: Vec<_> = report.failures().collect();
    assert!(failures.is_empty(), "{failures:?}");
    let skipped: Vec<_> = report.skipped().collect();
    let checks: Vec<_> = skipped.iter().map(|(check, _)| *check).collect();
    assert_eq!(
        checks,
        [
            "lock::two_processes_share_their_leases",
            "lock::tokens_rise_over_a_restart",
            "lock::a_waiter_is_woken_by_a_release",
            "lock::waiters_are_served_in_order",
            "lock::a_turn_is_for_one_claim",
            "lock::who_asks_with_another_claim_is_served",
            "lock::many_waiters_are_served_in_order",
            "lock::a_turn_that_is_not_taken_passes_on",
            "lock::a_store_that_forgot_grants_nothing_at_first",
            "lock::tokens_rise_over_a_loss_of_memory",
            "lock::a_holder_registers_again_after_a_loss_of_memory",
            "lock::an_older_holder_does_not_register_over_a_newer",
            "lock::a_grant_without_trust_does_not_register",
            "lock::tokens_rise_over_lost_writes",
            "lock::a_release_without_the_identity_ends_no_quarantine",
            "lock::a_release_with_the_identity_hands_off",
            "lock::a_handoff_ends_with_its_identity",
            "lock::a_cut_client_is_not_answered",
        ]
    );
    assert!(skipped.iter().all(|(_, reason)| !reason.is_empty()), "{skipped:?}");
    assert_eq!(report.passed().count() + skipped.len(), report.outcomes.len());
}
