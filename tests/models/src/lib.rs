//! Models of the protocols that are small enough to check exhaustively.
//!
//! `cargo xtask models` visits every state that three members can reach (two or three processes for
//! takeover and for stores without a clock), for each fault budget in [`scopes`]. It prints the
//! number of states and the longest recovery time. `cargo test -p coordinator-models` checks
//! smaller budgets.
//!
//! | model | production code under test | time unit |
//! |---|---|---|
//! | [`lease`] | the lease machine | 1/6 of the TTL |
//! | [`vote`] | the vote machine | 1/4 of the window |
//! | [`handoff`] | the shard runner and the planner | 1/4 of the TTL |
//! | [`takeover`] | none; its SQL and sessions are tested on a real server | 1/3 of the TTL |
//! | [`file_lock`] | none; SQLite's liveness proofs are tested with real processes | the TTL |
//! | [`clockless`] | none; the backend kit's implementation is simulated | 1/2 of the TTL |
//! | [`quarantine`] | none; each store is tested on a real server | 1/2 of the TTL |
//! | [`max_ttl`] | none; each store is tested on a real server | 1/2 of the lower `max_ttl` |
//! | [`due_run`] | none; schedules are simulated | 1/2 of the TTL |
//! | [`restart`] | none; schedules are simulated | none |
//! | [`releaser`] | none; `exec` is tested with real processes | the TTL |
//!
//! The models supply the store, the network, the clock and the faults. Time advances one unit at a
//! time, and only after everything that is due has happened. The fault budget keeps each model
//! finite.
//!
//! # Properties
//!
//! **Safety.** The models check ONE-LEADER, TOKENS-RISE and ONE-OWNER in true time, FENCED for
//! commits, and the machines' own `check()` methods. They also check that swaps are legal (S2),
//! that a trust window ends before its lease (T1), and that no lease is released while its work is
//! running (W1).
//!
//! **Liveness.** A state is *good* if there is a leader, or if all shards are running. The other
//! states must contain no cycles or dead ends, so every run returns to a good state, even if a
//! notified waiter never claims its turn (P2). No progress is required while the store is down, or
//! while too few members remain to elect a leader.
//!
//! **Timing.** A delayed request can arrive at any time, and pauses and outages can last for any
//! time. The models only assume that clocks run at the same rate (A-RATE, A-STEP), and that a running
//! process handles due events before time advances (A-SCHED). The exception is
//! [`due_run`], which only requires a run to start after a short outage (OUTAGE-SURVIVED).
//!
//! Each model is also run with injected bugs, to verify that the expected property check detects
//! them.
//!
//! # Limits
//!
//! Other tests cover what isn't modeled: clock drift, random delays, the dense layout, grace
//! periods, failovers that lose only the latest writes, and multiple leases per session. Some
//! events within a unit happen in a fixed order unless a message is delayed; see each module for
//! details.
//!
//! [`takeover::Closes`] describes how A-CLOSE is modeled. Without that assumption, the model finds
//! two leaders under the default policy, but not under `WaitOut`.
//!
//! # Adding a model
//!
//! Implement [`Model`] and list its budgets and planted defects in [`scopes`]. States are compared
//! by their `Debug` output, so when you rename a machine field that holds a request number or a
//! term, update that model's `RELATIVE` prefixes. Otherwise its state space becomes infinite.
//! [`check_prefixes`] fails if one of them never matches, and runs before any search in
//! `cargo xtask models`.

mod clock;
pub mod clockless;
pub mod due_run;
mod explore;
pub mod file_lock;
pub mod handoff;
pub mod lease;
pub mod max_ttl;
mod outline;
mod prefixes;
pub mod quarantine;
pub mod releaser;
pub mod restart;
pub mod scopes;
pub mod takeover;
pub mod vote;

pub use explore::{Counterexample, Explored, Model, explore};
pub use prefixes::check_prefixes;
