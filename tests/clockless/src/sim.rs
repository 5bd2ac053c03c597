//! Runs real nodes on the real kit, injects faults, and then requires the fleet to recover.
//!
//! | Invariant | Requirement |
//! |---|---|
//! | ONE-LEADER | At most one process trusts an election, lock or permit slot. |
//! | ONE-OWNER | At most one process trusts a shard. |
//! | TOKENS-RISE | Work never starts with the token of earlier work, or a lower one. |
//! | FENCED | A load returns the last confirmed save, and a former owner's save fails. |
//! | NO-FALSE-QUARANTINE | The identity is only replaced after data loss. |
//! | RECOVERS | Once the faults stop, every process joins and all work resumes. |
//! | NO-STRAY-ERROR | No task panics, and no request is rejected. |
//!
//! The only exceptions are those in the documentation of the kit's `clockless` module. Each use of
//! one is counted.

mod chaos;
mod host;
mod ledger;
mod run;
mod scenario;
mod workload;

pub use ledger::{Counts, Report, Violation};
pub use run::Simulation;
