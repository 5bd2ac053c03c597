//! Tests the conformance suite on correct and sabotaged backends.

mod memory;
#[cfg(test)]
mod sabotage;
#[cfg(test)]
mod support;
mod third_party;
#[cfg(test)]
mod verdicts;
