//! Skips a test whose dependency is missing, or fails it if the dependency is required.

use std::env;
use std::fmt::Display;
use std::io::{Write as _, stderr};
use std::thread;

use crate::REQUIRE;

/// Returns the value, or reports the calling test as skipped and returns `None`.
///
/// # Panics
/// Panics if `part` is missing and listed in [`REQUIRE`].
pub fn found<T>(part: &str, result: Result<T, impl Display>) -> Option<T> {
    let required = env::var(REQUIRE).unwrap_or_default();
    let missing = |why| {
        assert!(
            required.split(',').all(|word| word.trim() != part),
            "{REQUIRE} requires {part}: {why}"
        );
        skip(why);
    };
    result.map_err(missing).ok()
}

/// Prints `skipped <test name>: <reason>` for the calling test. If the reason is a missing program
/// or server, use [`found`] instead, so that CI can require it.
pub fn skip(reason: impl Display) {
    let thread = thread::current();
    let name = thread.name().unwrap_or("a test");
    let line = format!("skipped {name}: {reason}").replace('\n', " ");
    if env::var_os(REQUIRE).is_some() {
        // `cargo xtask test` sets the variable, and collects these lines for its summary.
        println!("{line}");
    } else {
        // Plain `cargo test` captures `println!` output, but not direct writes to stderr.
        drop(writeln!(stderr(), "{line}"));
    }
}
