//! The [`Check`] type and its runners.

use std::any::Any;
use std::fmt;
use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, catch_unwind};

use tokio::runtime;

use crate::fixture::{Fixture, LocalFuture};
use crate::lab::Lab;
use crate::report::{Failure, Outcome, Report, Stop, Verdict, violation};
use crate::{namespace, second_process};

/// A test that verifies part of a backend trait's contract.
pub struct Check<P: ?Sized + 'static> {
    /// The test name.
    pub name: &'static str,
    /// The trait under test, such as `lock` or `members`.
    pub part: &'static str,
    /// The contract clauses (such as `lock 3`), protocol rules and scenarios that the check covers.
    // Rules and scenarios are listed by ID, such as `K1` and `L2`.
    pub covers: &'static [&'static str],
    /// A description of the property being checked.
    pub shows: &'static str,
    #[doc(hidden)]
    pub(crate) run: for<'a> fn(&'a Lab<P>) -> LocalFuture<'a, Verdict>,
}

impl<P: ?Sized + 'static> fmt::Debug for Check<P> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Check")
            .field("part", &self.part)
            .field("name", &self.name)
            .field("covers", &self.covers)
            .finish_non_exhaustive()
    }
}

impl<P: ?Sized + 'static> Check<P> {
    /// Runs this check in a fresh namespace.
    pub async fn run(&self, fixture: Fixture<P>) -> Outcome {
        let seed = fixture.settings.seed;
        let run = second_process::count_run();
        if let Some((wanted, namespace)) = second_process::task() {
            if run != wanted {
                // The first process has already run this check, so the second skips it.
                return Outcome::Passed;
            }
            // Use a different seed so that the two processes generate different instance IDs.
            let lab = Lab::new(fixture, namespace, !seed, run);
            let verdict = catch_panic((self.run)(&lab)).await;
            drop(lab);
            second_process::exit(verdict);
        }

        let mut name = namespace::fresh();
        if fixture.settings.adjustable_max_ttl {
            name = namespace::with_long_ttl(&name);
        }
        let lab = Lab::new(fixture, name, seed, run);
        let (covers, expected, seen) = match catch_panic((self.run)(&lab)).await {
            Ok(()) => return Outcome::Passed,
            Err(Stop::Skip(reason)) if lab.fixture.expected_skips.contains(&reason) => {
                return Outcome::Skipped { reason: reason.to_string() };
            }
            Err(Stop::Skip(reason)) => {
                let line = format!(".expect_skips([coordinator_conformance::Skip::{reason:?}])");
                let expected = format!(
                    "the check to run; to allow this skip, add {line} after `Fixture::from(…)`"
                );
                (&[][..], expected, reason.to_string())
            }
            Err(Stop::Fail { expected, seen }) => (self.covers, expected, seen),
        };
        Outcome::Failed(Failure {
            check: self.full_name(),
            covers,
            expected,
            seen,
            namespace: lab.namespace().to_owned(),
            seed: lab.seed(),
        })
    }

    /// Returns the name in the form `part::name`.
    pub fn full_name(&self) -> String {
        format!("{}::{}", self.part, self.name)
    }
}

/// Runs every check sequentially on the caller's runtime.
pub(crate) async fn check_all<P: ?Sized + 'static>(
    checks: &[Check<P>],
    fixture: Fixture<P>,
) -> Report {
    let mut report = Report::default();
    for check in checks {
        let outcome = check.run(fixture.clone()).await;
        report.outcomes.push((check.full_name(), outcome));
    }
    report
}

/// Runs one check as a test, on its own runtime. Prints a line if the check is skipped.
pub(crate) fn test_one<P: ?Sized + 'static>(
    checks: &[Check<P>],
    name: &str,
    fixture: Fixture<P>,
) -> Result<(), Failure> {
    let Some(check) = checks.iter().find(|check| check.name == name) else {
        return Err(not_run(name, "a check with this name", "none"));
    };
    let runtime = runtime::Builder::new_current_thread()
        .enable_all()
        .start_paused(fixture.settings.virtual_time)
        .build()
        .map_err(|error| not_run(name, "a runtime", &error.to_string()))?;
    match runtime.block_on(check.run(fixture)) {
        Outcome::Passed => Ok(()),
        Outcome::Skipped { reason } => {
            print_skipped(&check.full_name(), &reason);
            Ok(())
        }
        Outcome::Failed(failure) => Err(failure),
    }
}

#[expect(clippy::print_stdout, reason = "a test can report a skip only in its output")]
fn print_skipped(check: &str, reason: &str) {
    println!("skipped {check}: {reason}");
}

fn not_run(name: &str, expected: &str, seen: &str) -> Failure {
    Failure {
        check: name.to_owned(),
        covers: &[],
        expected: expected.to_owned(),
        seen: seen.to_owned(),
        namespace: String::new(),
        seed: 0,
    }
}

/// Runs the check, converting a backend panic into a failure.
async fn catch_panic(mut check: LocalFuture<'_, Verdict>) -> Verdict {
    poll_fn(|context| {
        let polled = catch_unwind(AssertUnwindSafe(|| check.as_mut().poll(context)));
        polled.unwrap_or_else(|panic| {
            let message = panic_text(&*panic);
            Err(violation("a response or an error", format!("a panic: {message}"))).into()
        })
    })
    .await
}

fn panic_text(panic: &(dyn Any + Send)) -> String {
    panic
        .downcast_ref::<String>()
        .cloned()
        .or_else(|| panic.downcast_ref::<&str>().map(ToString::to_string))
        .unwrap_or_else(|| "no message".to_owned())
}
