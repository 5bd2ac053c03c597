//! Runs a trait's checks against a sabotaged backend and verifies which ones fail.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use coordinator_conformance::{Check, Fixture, Outcome, Skip};
use coordinator_core::{MAX_TTL, MIN_TTL};
use tokio::time::Instant;

use crate::support::Stores;

/// These checks are slow because they create thousands of members or leases. They run only for the
/// saboteurs meant to fail them.
const LONG_CHECKS: [&str; 2] = ["a_full_group_takes_nobody_more", "thousands_of_leases_are_kept"];

/// Asserts that the backend fails the `expected` checks and no others.
pub(crate) fn assert_rejected_by<P: ?Sized + 'static>(
    checks: &[Check<P>],
    (fixture, stores): (Fixture<P>, Stores),
    expected: &[&str],
) {
    let fixture = fixture.faults(stores).virtual_time().expect_skips([
        Skip::NoSecondProcess,
        Skip::Durable,
        Skip::NotDurable,
        Skip::NoHandOver,
    ]);
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .build()
        .unwrap();
    let mut rejecting = BTreeSet::new();
    for check in checks {
        if LONG_CHECKS.contains(&check.name) && !expected.contains(&check.name) {
            continue;
        }
        let outcome = runtime.block_on(check.run(fixture.clone()));
        if let Outcome::Failed(failure) = outcome {
            println!("{failure}");
            rejecting.insert(check.name);
        }
    }
    assert_eq!(rejecting, expected.iter().copied().collect::<BTreeSet<_>>());
}

/// Runs one check in real time, as a backend author would.
pub(crate) fn run<P: ?Sized + 'static>(
    checks: &[Check<P>],
    name: &str,
    fixture: Fixture<P>,
) -> Outcome {
    let check = checks.iter().find(|check| check.name == name).unwrap();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build();
    runtime.unwrap().block_on(check.run(fixture))
}

/// Asserts that the check failed, covers `clause`, and has `words` in its message.
pub(crate) fn assert_violates(outcome: Outcome, clause: &str, words: &str) {
    let Outcome::Failed(failure) = outcome else {
        panic!("expected a violation of {clause}, got {outcome:?}");
    };
    assert!(failure.covers.contains(&clause), "{failure}");
    assert!(failure.to_string().contains(words), "{failure}");
}

/// Scales a TTL by a percentage without changing whether it is valid.
pub(crate) fn percent(ttl: Duration, percent: u32) -> Duration {
    if (MIN_TTL..=MAX_TTL).contains(&ttl) { (ttl * percent / 100).max(MIN_TTL) } else { ttl }
}

/// Rounds a TTL down to a multiple of 100 ms, unless it exceeds the maximum.
pub(crate) fn whole_tenths(ttl: Duration) -> Duration {
    if ttl > MAX_TTL {
        return ttl;
    }
    Duration::new(ttl.as_secs(), ttl.subsec_millis() / 100 * 100_000_000)
}

/// Generates an additional real-time test for each subtle flaw. An entry lists the check that
/// catches the flaw, the clause, and a substring of the failure message.
#[macro_export]
macro_rules! in_real_time {
    ($($flaw:ident => $check:ident, $clause:literal, $words:literal;)*) => {
        #[expect(non_snake_case, reason = "each test is named after its flaw")]
        mod in_real_time {$(
            #[test]
            fn $flaw() {
                let (fixture, _) = super::sabotaged(super::Flaw::$flaw);
                let outcome =
                    $crate::sabotage::harness::run(super::CHECKS, stringify!($check), fixture);
                $crate::sabotage::harness::assert_violates(outcome, $clause, $words);
            }
        )*}
    };
}

/// Counts overlapping calls, to simulate a backend with a check-then-act race.
#[derive(Debug, Default)]
pub(crate) struct Overlap(AtomicUsize);

impl Overlap {
    /// Runs a call after yielding, and also returns whether other calls were still in progress when
    /// it finished.
    pub(crate) async fn race<T>(&self, call: impl Future<Output = T>) -> (T, bool) {
        self.0.fetch_add(1, Ordering::SeqCst);
        tokio::task::yield_now().await;
        let response = call.await;
        let others = self.0.fetch_sub(1, Ordering::SeqCst) > 1;
        (response, others)
    }
}

/// How long after expiry a saboteur still accepts a request.
pub(crate) const GRACE: Duration = Duration::from_millis(400);

/// Simulates lazy expiry with a grace period. Reads report expiry on time, but an expired record
/// that hasn't been read yet is treated as live for an additional [`GRACE`].
#[derive(Debug, Default)]
pub(crate) struct LazyExpiry(Mutex<BTreeMap<String, Instant>>);

impl LazyExpiry {
    pub(crate) fn extend(&self, record: String, ttl: Duration) {
        self.0.lock().unwrap().insert(record, Instant::now() + ttl);
    }

    /// Ends the grace period for every record that has already expired.
    pub(crate) fn read(&self) {
        let now = Instant::now();
        self.0.lock().unwrap().retain(|_, expiry| *expiry > now);
    }

    pub(crate) fn is_in_grace(&self, record: &str) -> bool {
        let expiry = self.0.lock().unwrap().get(record).copied();
        expiry.is_some_and(|expiry| (expiry..=expiry + GRACE).contains(&Instant::now()))
    }
}

/// Generates a test for each saboteur, given the checks that must fail. Also generates `rejecting`,
/// which lists those checks.
#[macro_export]
macro_rules! saboteurs {
    ($part:literal: $($(#[$doc:meta])* $test:ident = $flaw:ident => [$($check:ident),* $(,)?];)*) => {
        /// A bug that violates one guarantee.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        enum Flaw { $($(#[$doc])* $flaw,)* }

        $(
            $(#[$doc])*
            #[test]
            fn $test() {
                $crate::sabotage::harness::assert_rejected_by(
                    CHECKS,
                    sabotaged(Flaw::$flaw),
                    &[$(stringify!($check)),*],
                );
            }
        )*

        /// Returns the full name of every check that catches a saboteur.
        pub(crate) fn rejecting() -> Vec<&'static str> {
            vec![$($(concat!($part, "::", stringify!($check)),)*)*]
        }
    };
}
