//! Models of the protocols, small enough to visit every reachable state.
//!
//! They drive the real state machines of `coordinator-core`. Only the Postgres take-over is
//! modelled separately, because its rules are in statements and sessions. The models supply the
//! environment: the store, the network, time and faults. Time advances in units, and only after
//! everything that is due has happened. Within a unit, all possible actions are explored in every
//! order. Faults are limited by a budget, so each model is finite and shows whether the system
//! recovers after the last fault.

mod clock;
mod explore;
pub mod handoff;
pub mod lease;
mod outline;
pub mod scopes;
pub mod takeover;
pub mod vote;

pub use explore::{Counterexample, Explored, Model, explore};
