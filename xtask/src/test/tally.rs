//! Counts what test programs report, and keeps their failures and skips for the end.

use std::collections::BTreeMap;

/// What a conformance check prints when the backend does not claim what it checks.
const SKIPPED: &str = "skipped ";
/// So many are shown that were skipped for one reason, or only the first: a suite that a variable leaves out has hundreds.
const MANY: usize = 50;

/// The line from which the failures are repeated, since a long log hides them.
pub(super) const FAILURES: &str = "tests that failed:";
/// So many lines of each panic or error are repeated.
const CAUSE_LINES: usize = 6;

/// What the test programs have said so far.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Tally {
    pub(super) passed: u64,
    failed: u64,
    ignored: u64,
    skipped: Vec<String>,
    in_output_of_passed: bool,
    failures: Vec<String>,
    cause_lines_left: usize,
}

impl Tally {
    /// Reads one line, and says whether it is worth showing.
    pub(super) fn read(&mut self, line: &str) -> bool {
        let line = without_colours(line);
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
        // A test fails by a panic, or by the error that it returns.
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

    pub(super) fn show(&self) {
        if !self.skipped.is_empty() {
            println!("tests and checks skipped, each with its reason:");
            for check in folded(&self.skipped) {
                println!("  {check}");
            }
        }
        if self.failed > 0 {
            println!("{FAILURES}\n{}", self.failures.join("\n"));
        }
        let skipped = self.ignored + self.skipped.len() as u64;
        let passed = self.passed - (self.skipped.len() as u64).min(self.passed);
        println!(
            "tests: {passed} passed, {} failed, {skipped} skipped",
            self.failed
        );
    }
}

/// The same, but of many with one reason only the first.
fn folded(skipped: &[String]) -> Vec<String> {
    let reason = |check: &str| check.split_once(": ").map(|(_, why)| why.to_owned());
    let mut lines = Vec::new();
    let mut counts = BTreeMap::<Option<String>, usize>::new();
    for check in skipped {
        *counts.entry(reason(check)).or_default() += 1;
    }
    for check in skipped {
        match counts.get_mut(&reason(check)) {
            Some(count) if *count > MANY => {
                lines.push(format!("{check} (and {} more)", *count - 1));
                *count = 0;
            }
            Some(0) | None => {}
            Some(_) => lines.push(check.clone()),
        }
    }
    lines
}

/// The number before a word: `12 passed; 0 failed;`.
fn count(counts: &str, word: &str) -> u64 {
    let mut before = "";
    for part in counts.split([' ', ';']).filter(|part| !part.is_empty()) {
        if part == word {
            return before.parse().unwrap_or(0);
        }
        before = part;
    }
    0
}

/// The text without terminal colour codes.
fn without_colours(line: &str) -> String {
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
        let shown = lines
            .iter()
            .filter(|line| tally.read(line))
            .map(|&line| line.to_owned());
        let shown = shown.collect();
        (tally, shown)
    }

    #[test]
    fn results_of_several_programs_add_up_also_in_colour() {
        let (tally, _) = tally(&[
            "test result: ok. 12 passed; 0 failed; 1 ignored; 0 measured; 0 filtered out; finished in 0.00s",
            "test result: \u{1b}[31mFAILED\u{1b}(B\u{1b}[m. 3 passed; 2 failed; 0 ignored; 0 measured; 7 filtered out",
        ]);
        assert_eq!((tally.passed, tally.failed, tally.ignored), (15, 2, 1));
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
        assert_eq!(
            tally.skipped,
            ["lock 9: the backend does not claim wake-ups"]
        );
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
    fn many_that_were_skipped_for_one_reason_take_one_line() {
        let mut skipped: Vec<String> = (0..=MANY).map(|at| format!("bus {at}: why")).collect();
        skipped.insert(1, "lock 9: other".to_owned());
        assert_eq!(
            folded(&skipped),
            ["bus 0: why (and 50 more)", "lock 9: other"]
        );
        skipped.truncate(3);
        assert_eq!(folded(&skipped), skipped);
    }
}
