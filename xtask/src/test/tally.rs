//! Counts test results and collects failures and skips for the final summary.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fmt;

/// The prefix of the line that a skipped test prints: `skipped NAME: REASON`.
const SKIPPED: &str = "skipped ";
/// The prefix of the totals line.
const TOTALS: &str = "tests: ";
/// The number of skip reasons to show in the summary.
const REASONS: usize = 3;

/// The heading for the list of failures. Failures are repeated there because they are easy to miss
/// in a long log.
pub(super) const FAILURES: &str = "tests that failed:";
/// The number of lines to repeat from each panic or error.
const CAUSE_LINES: usize = 6;

/// The test results so far.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Tally {
    passed: u64,
    failed: u64,
    ignored: u64,
    skipped: Vec<String>,
    in_output_of_passed: bool,
    failures: Vec<String>,
    cause_lines_left: usize,
}

impl Tally {
    /// Parses a line of output and returns whether to print it.
    pub(super) fn read(&mut self, line: &str) -> bool {
        let line = without_colors(line);
        if let Some(counts) = line.strip_prefix("test result: ") {
            self.in_output_of_passed = false;
            self.passed += count(counts, "passed");
            self.failed += count(counts, "failed");
            self.ignored += count(counts, "ignored");
        } else if line == "successes:" {
            self.in_output_of_passed = true;
        } else if line == "failures:" {
            self.in_output_of_passed = false;
        } else if self.in_output_of_passed
            && let Some(check) = line.strip_prefix(SKIPPED)
        {
            self.skipped.push(check.to_owned());
        }
        if !self.in_output_of_passed {
            self.note_failure(&line);
        }
        !self.in_output_of_passed
    }

    fn note_failure(&mut self, line: &str) {
        // A test fails by panicking or returning an error.
        if line.contains(" panicked at ") || line.starts_with("Error: ") {
            self.cause_lines_left = CAUSE_LINES;
        } else if line.is_empty() {
            self.cause_lines_left = 0;
        }
        if self.cause_lines_left > 0 || line.ends_with("... FAILED") {
            self.cause_lines_left = self.cause_lines_left.saturating_sub(1);
            self.failures.push(format!("  {line:.400}"));
        }
    }

    /// Formats the skips, failures and totals. Returns an empty string if no tests ran.
    pub(super) fn summary(&self, list_skips: bool) -> String {
        if *self == Self::default() {
            return String::new();
        }
        let mut lines = Vec::new();
        if list_skips {
            lines.extend(self.skipped.iter().map(|skip| format!("{SKIPPED}{skip}")));
        } else if !self.skipped.is_empty() {
            lines.push("skipped (add --skips for the full list):".to_owned());
            lines.extend(by_reason(&self.skipped));
        }
        if !self.failures.is_empty() {
            lines.push(format!("{FAILURES}\n{}", self.failures.join("\n")));
        }
        let skipped = self.skipped.len() as u64;
        let totals = Totals {
            passed: self.passed.saturating_sub(skipped),
            failed: self.failed,
            skipped: self.ignored + skipped,
        };
        lines.push(format!("{totals}\n"));
        lines.join("\n")
    }
}

/// The totals printed on the last line of a test run.
#[derive(Debug, Default)]
pub(crate) struct Totals {
    passed: u64,
    failed: u64,
    skipped: u64,
}

impl Totals {
    /// Adds another run's totals if `line` contains them.
    pub(super) fn read(&mut self, line: &str) {
        if let Some(counts) = line.strip_prefix(TOTALS) {
            self.passed += count(counts, "passed");
            self.failed += count(counts, "failed");
            self.skipped += count(counts, "skipped");
        }
    }

    /// Formats the totals as `cargo test` does, for CI log parsers.
    pub(crate) fn in_libtest_format(&self) -> String {
        let outcome = if self.failed == 0 { "ok" } else { "FAILED" };
        format!(
            "test result: {outcome}. {} passed; {} failed; {} ignored; 0 measured; 0 filtered out",
            self.passed, self.failed, self.skipped
        )
    }
}

impl fmt::Display for Totals {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            formatter,
            "{TOTALS}{} passed, {} failed, {} skipped",
            self.passed, self.failed, self.skipped
        )
    }
}

/// Returns one line for each of the most common reasons, and one for the rest.
fn by_reason(skipped: &[String]) -> Vec<String> {
    let mut counts = BTreeMap::<&str, usize>::new();
    for skip in skipped {
        let reason = skip.split_once(": ").map_or("", |(_, reason)| reason);
        *counts.entry(reason).or_default() += 1;
    }
    let mut counts: Vec<_> = counts.into_iter().collect();
    counts.sort_by_key(|&(_, count)| Reverse(count));
    if counts.len() > REASONS + 1 {
        let others = counts.drain(REASONS..).map(|(_, count)| count).sum();
        counts.push(("for other reasons", others));
    }
    let line = |(reason, count)| format!("{count:>5}  {reason:.110}");
    counts.into_iter().map(line).collect()
}

/// Parses the number before `word` in text like `12 passed; 0 failed;`.
fn count(counts: &str, word: &str) -> u64 {
    let mut before = "";
    for part in counts.split([' ', ';', ',']).filter(|part| !part.is_empty()) {
        if part == word {
            return before.parse().unwrap_or(0);
        }
        before = part;
    }
    0
}

/// Strips terminal color codes.
pub(super) fn without_colors(line: &str) -> String {
    let mut plain = String::new();
    let mut letters = line.chars();
    while let Some(letter) = letters.next() {
        if letter == '\u{1b}' {
            let _ = letters.find(char::is_ascii_alphabetic);
        } else {
            plain.push(letter);
        }
    }
    plain
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tally(lines: &[&str]) -> (Tally, Vec<String>) {
        let mut tally = Tally::default();
        let shown = lines.iter().filter(|line| tally.read(line)).map(|&line| line.to_owned());
        let shown = shown.collect();
        (tally, shown)
    }

    #[test]
    fn sums_results_with_and_without_color() {
        let (tally, _) = tally(&[
            "test result: ok. 12 passed; 0 failed; 1 ignored; 0 measured; 0 filtered out; finished in 0.00s",
            "test result: \u{1b}[31mFAILED\u{1b}(B\u{1b}[m. 3 passed; 2 failed; 0 ignored; 0 measured; 7 filtered out",
        ]);
        assert_eq!((tally.passed, tally.failed, tally.ignored), (15, 2, 1));
    }

    #[test]
    fn totals_of_both_tiers_add_up() {
        let mut totals = Totals::default();
        totals.read("tests: 12 passed, 0 failed, 1 skipped");
        totals.read("test result: ok. 5 passed; 0 failed; 0 ignored");
        totals.read("tests: 3 passed, 2 failed, 4 skipped");
        assert_eq!(totals.to_string(), "tests: 15 passed, 2 failed, 5 skipped");
        assert_eq!(
            totals.in_libtest_format(),
            "test result: FAILED. 15 passed; 2 failed; 5 ignored; 0 measured; 0 filtered out"
        );
    }

    #[test]
    fn skipped_checks_are_collected_and_other_output_of_passed_tests_is_not_shown() {
        let (tally, shown) = tally(&[
            "test a ... ok",
            "successes:",
            "---- a stdout ----",
            "skipped lock 9: the backend does not claim wake-ups",
            "chatter",
            "failures:",
            "---- b stdout ----",
            "test result: FAILED. 1 passed; 1 failed; 0 ignored; 0 measured; 0 filtered out",
        ]);
        assert_eq!(tally.skipped, ["lock 9: the backend does not claim wake-ups"]);
        assert_eq!(shown.len(), 4);
    }

    #[test]
    fn failures_are_kept_with_their_causes_and_expected_panics_are_not() {
        let (tally, _) = tally(&[
            "test b ... FAILED",
            "successes:",
            "thread 'a' panicked at a.rs:1:1:",
            "failures:",
            "chatter",
            "thread 'b' panicked at b.rs:2:1:",
            "two lead",
            "",
            "Error: no answer",
            "",
            "failures:",
        ]);
        assert_eq!(
            tally.failures,
            [
                "  test b ... FAILED",
                "  thread 'b' panicked at b.rs:2:1:",
                "  two lead",
                "  Error: no answer"
            ]
        );
    }

    #[test]
    fn skips_are_summarized_by_their_most_common_reasons() {
        let reasons = ["e", "a", "b", "e", "c", "d", "e", "d"];
        let skipped = reasons.map(|reason| format!("bus::check: {reason}"));
        assert_eq!(
            by_reason(&skipped),
            ["    3  e", "    2  d", "    1  a", "    2  for other reasons"]
        );
    }
}
