//! Checks as values, and how they are run.

use std::any::Any;
use std::fmt;
use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, catch_unwind};

use tokio::runtime;

use crate::fixture::{Fixture, LocalFuture};
use crate::lab::Lab;
use crate::report::{Failure, Outcome, Report, Stop, Verdict, broken};
use crate::{namespace, second_process};

/// A test of one clause of a contract, which a backend passes or fails.
pub struct Check<P: ?Sized + 'static> {
    /// The name of the test.
    pub name: &'static str,
    /// The trait whose contract it checks: `lock`, `members`, ….
    pub part: &'static str,
    /// The clauses (`lock 3`), rules (`K1`) and scenarios (`L2`) that it covers.
    pub covers: &'static [&'static str],
    /// The property that a passing backend has.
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
    /// Runs this check, in a namespace of its own.
    pub async fn run(&self, fixture: Fixture<P>) -> Outcome {
        let seed = fixture.settings.seed;
        let run = second_process::count_run();
        if let Some((wanted, namespace)) = second_process::task() {
            if run != wanted {
                // The first process has already run this check, so the second skips it.
                return Outcome::Passed;
            }
            // Use a different seed, so that the instances differ from the first process's.
            let lab = Lab::new(fixture, namespace, !seed, run);
            let verdict = unless_it_panics((self.run)(&lab)).await;
            drop(lab);
            second_process::exit(verdict);
        }
        let mut name = namespace::fresh();
        if fixture.settings.adjustable_max_ttl {
            name = namespace::unhurried(&name);
        }
        let lab = Lab::new(fixture, name, seed, run);
        let (covers, expected, seen) = match unless_it_panics((self.run)(&lab)).await {
            Ok(()) => return Outcome::Passed,
            Err(Stop::Skip(reason)) if lab.fixture.expected_skips.contains(&reason) => {
                let reason = reason.to_string();
                return Outcome::Skipped { reason };
            }
            Err(Stop::Skip(reason)) => {
                let line = format!(".expect_skips([coordinator_conformance::Skip::{reason:?}])");
                let expected =
                    format!("the check to run, or this line after `Fixture::from(…)`: {line}");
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

    /// `part::name`.
    pub fn full_name(&self) -> String {
        format!("{}::{}", self.part, self.name)
    }
}

/// Runs every check, one after the other, on the runtime of the caller.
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
        return Err(not_run(name, "a check of this name", "none"));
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

#[expect(
    clippy::print_stdout,
    reason = "a test can report a skip only in its output"
)]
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

/// Runs the check, and turns a panic of the backend into a failure.
async fn unless_it_panics(mut check: LocalFuture<'_, Verdict>) -> Verdict {
    poll_fn(|context| {
        let polled = catch_unwind(AssertUnwindSafe(|| check.as_mut().poll(context)));
        polled.unwrap_or_else(|panic| {
            let said = panic_text(&*panic);
            Err(broken("an answer or an error", format!("a panic: {said}"))).into()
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
