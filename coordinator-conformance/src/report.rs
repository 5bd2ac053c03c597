//! The outcome of a check: passed, skipped with a reason, or failed with details.

use std::error::Error;
use std::fmt;

use crate::skip::Skip;

/// Details of a failed check.
///
/// The `Debug` output matches `Display`, so returning this from a test prints a readable message.
#[derive(Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Failure {
    /// The check's name, as `trait::check`.
    pub check: String,
    /// The contract clauses, rules and scenarios that the check covers. Empty if the check did not run.
    pub covers: &'static [&'static str],
    /// The behavior that the contract requires.
    pub expected: String,
    /// The behavior that was observed.
    pub seen: String,
    /// The namespace the check ran in. Use it to inspect the store.
    pub namespace: String,
    /// The random seed, for reproducing the failure.
    pub seed: u64,
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let verdict = match self.covers {
            [] => "the check did not run".to_owned(),
            covers => format!("the backend violates {}", covers.join(", ")),
        };
        write!(
            f,
            "{}: {verdict}\n  expected: {}\n  seen:     {}\n  in namespace `{}`, seed {}",
            self.check, self.expected, self.seen, self.namespace, self.seed,
        )
    }
}

impl fmt::Debug for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl Error for Failure {}

/// The outcome of one check.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    /// The backend satisfied the contract.
    Passed,
    /// The check does not apply to this backend, and the fixture expected the skip.
    Skipped {
        /// Why the check could not run.
        reason: String,
    },
    /// The backend violated the contract, or the check was skipped unexpectedly.
    Failed(Failure),
}

/// The outcomes of a set of checks, in the order they ran.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct Report {
    /// Each check, as `trait::check`, and its outcome.
    pub outcomes: Vec<(String, Outcome)>,
}

impl Report {
    /// Returns the failures.
    pub fn failures(&self) -> impl Iterator<Item = &Failure> {
        self.outcomes.iter().filter_map(|(_, outcome)| match outcome {
            Outcome::Failed(failure) => Some(failure),
            Outcome::Passed | Outcome::Skipped { .. } => None,
        })
    }

    /// Returns the name and reason for each skipped check.
    pub fn skipped(&self) -> impl Iterator<Item = (&str, &str)> {
        self.outcomes.iter().filter_map(|(check, outcome)| match outcome {
            Outcome::Skipped { reason } => Some((check.as_str(), reason.as_str())),
            Outcome::Passed | Outcome::Failed(_) => None,
        })
    }

    /// Returns the names of the checks that passed.
    pub fn passed(&self) -> impl Iterator<Item = &str> {
        self.outcomes.iter().filter_map(|(check, outcome)| match outcome {
            Outcome::Passed => Some(check.as_str()),
            Outcome::Skipped { .. } | Outcome::Failed(_) => None,
        })
    }

    /// Returns the first failure as an error, for use as a test's return value.
    pub fn into_result(self) -> Result<(), Failure> {
        self.failures().next().map_or(Ok(()), |failure| Err(failure.clone()))
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (check, outcome) in &self.outcomes {
            match outcome {
                Outcome::Passed => writeln!(f, "passed  {check}")?,
                Outcome::Skipped { reason } => writeln!(f, "skipped {check}: {reason}")?,
                Outcome::Failed(failure) => writeln!(f, "FAILED  {failure}")?,
            }
        }
        Ok(())
    }
}

/// Why a check ended early.
#[derive(Debug)]
pub(crate) enum Stop {
    /// The check does not apply to this backend.
    Skip(Skip),
    /// The backend violated the contract.
    Fail {
        /// The behavior that the contract requires.
        expected: String,
        /// The behavior that was observed.
        seen: String,
    },
}

/// The result of a check.
pub(crate) type Verdict = Result<(), Stop>;

/// Builds a contract violation.
pub(crate) fn violation(expected: impl Into<String>, seen: impl fmt::Debug) -> Stop {
    Stop::Fail { expected: expected.into(), seen: format!("{seen:?}") }
}

/// Formats the last steps of a random run for a failure message.
pub(crate) fn recent_steps(log: &[String]) -> String {
    const SHOWN_STEPS: usize = 12;
    log[log.len().saturating_sub(SHOWN_STEPS)..].join("; ")
}

/// Fails unless `holds` is true.
pub(crate) fn require(
    holds: bool,
    expected: impl Into<String>,
    seen: impl fmt::Debug,
) -> Result<(), Stop> {
    if holds { Ok(()) } else { Err(violation(expected, seen)) }
}

/// Fails unless `seen` equals `wanted`.
pub(crate) fn require_eq<T: PartialEq + fmt::Debug>(what: &str, seen: &T, wanted: &T) -> Verdict {
    require(seen == wanted, format!("{what} to be {wanted:?}"), seen)
}
