//! Runs all checks of a part against a sabotaged backend, and compares which reject it.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use coordinator_conformance::{Check, Fixture, Outcome, Skip};
use coordinator_core::trust::{MAX_TTL, MIN_TTL};

use crate::support::Stores;

/// They make thousands of members, or leases: no saboteur but their own waits for that.
const LONG_CHECKS: [&str; 2] = [
    "a_full_group_takes_nobody_more",
    "thousands_of_leases_are_kept",
];

/// That exactly these checks reject the backend.
pub(crate) fn assert_rejected_by<P: ?Sized + 'static>(
    checks: &[Check<P>],
    (fixture, stores): (Fixture<P>, Stores),
    meant: &[&str],
) {
    let fixture = fixture.faults(stores).virtual_time().expect_skips([
        Skip::NoSecondProcess,
        Skip::Durable,
        Skip::NotDurable,
        Skip::NoHandOver,
    ]);
    // This skip would excuse a store that cannot keep thousands of leases.
    let is_slow = meant.contains(&"thousands_of_leases_are_kept");
    let fixture = fixture.expect_skips((!is_slow).then_some(Skip::TooSlow));
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .build()
        .unwrap();
    let mut rejecting = BTreeSet::new();
    for check in checks {
        if LONG_CHECKS.contains(&check.name) && !meant.contains(&check.name) {
            continue;
        }
        let outcome = runtime.block_on(check.run(fixture.clone()));
        if let Outcome::Failed(failure) = outcome {
            println!("{failure}");
            rejecting.insert(check.name);
        }
    }
    assert_eq!(rejecting, meant.iter().copied().collect::<BTreeSet<_>>());
}

/// Runs one check in real time, as the author of a backend does.
pub(crate) fn run<P: ?Sized + 'static>(
    checks: &[Check<P>],
    name: &str,
    fixture: Fixture<P>,
) -> Outcome {
    let check = checks.iter().find(|check| check.name == name).unwrap();
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .build();
    runtime.unwrap().block_on(check.run(fixture))
}

/// That the check failed under this clause, and with these words.
pub(crate) fn assert_breaks(outcome: Outcome, clause: &str, words: &str) {
    let Outcome::Failed(failure) = outcome else {
        panic!("expected a breach of {clause}, got {outcome:?}");
    };
    assert!(failure.covers.contains(&clause), "{failure}");
    assert!(failure.to_string().contains(words), "{failure}");
}

/// A TTL cut to so many percent. Requests out of bounds stay so, and others stay within them.
pub(crate) fn percent(ttl: Duration, percent: u32) -> Duration {
    if (MIN_TTL..=MAX_TTL).contains(&ttl) {
        (ttl * percent / 100).max(MIN_TTL)
    } else {
        ttl
    }
}

/// A TTL cut to whole tenths of a second, unless it is too long.
pub(crate) fn whole_tenths(ttl: Duration) -> Duration {
    if ttl > MAX_TTL {
        return ttl;
    }
    Duration::new(ttl.as_secs(), ttl.subsec_millis() / 100 * 100_000_000)
}

/// Makes a second test of the subtle saboteurs, in real time and without any faults: the check that
/// catches each, the clause, and words of the message.
#[macro_export]
macro_rules! in_real_time {
    ($($flaw:ident => $check:ident, $clause:literal, $words:literal;)*) => {
        #[expect(non_snake_case, reason = "each test has the name of its flaw")]
        mod in_real_time {$(
            #[test]
            fn $flaw() {
                let (fixture, _) = super::sabotaged(super::Flaw::$flaw);
                let outcome = $crate::harness::run(super::CHECKS, stringify!($check), fixture);
                $crate::harness::assert_breaks(outcome, $clause, $words);
            }
        )*}
    };
}

/// Counts calls that overlap: where a careless backend looks first and acts later.
#[derive(Debug, Default)]
pub(crate) struct Overlap(AtomicUsize);

impl Overlap {
    /// Begins a call, lets others begin theirs, and says whether any is under way at its end.
    pub(crate) async fn race<T>(&self, call: impl Future<Output = T>) -> (T, bool) {
        self.0.fetch_add(1, Ordering::SeqCst);
        tokio::task::yield_now().await;
        let answer = call.await;
        let others = self.0.fetch_sub(1, Ordering::SeqCst) > 1;
        (answer, others)
    }
}

/// Makes a test of each saboteur: its name, and the checks that reject it. The list of all these
/// checks, with their part, is `rejecting`.
#[macro_export]
macro_rules! saboteurs {
    ($part:literal: $($(#[$doc:meta])* $test:ident = $flaw:ident => [$($check:ident),* $(,)?];)*) => {
        /// One broken promise.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        enum Flaw { $($(#[$doc])* $flaw,)* }

        $(
            $(#[$doc])*
            #[test]
            fn $test() {
                $crate::harness::assert_rejected_by(
                    CHECKS,
                    sabotaged(Flaw::$flaw),
                    &[$(stringify!($check)),*],
                );
            }
        )*

        /// All checks that reject a saboteur.
        pub(crate) fn rejecting() -> Vec<&'static str> {
            vec![$($(concat!($part, "::", stringify!($check)),)*)*]
        }
    };
}
