//! The soak test: nodes run as processes on a real server, under random faults, for any duration.
//!
//! Some nodes campaign, take turns with a lock, own shards, and publish; two more only subscribe.
//! Faults come from one seed: processes are killed and suspended, connections are terminated, the
//! network fails, and the server restarts. At the end it checks that:
//!
//! - no lease had two holders at one moment, by the one clock of the machine, and tokens rose;
//! - no message that was accepted is missing from the durable log, and none came twice or early;
//! - a subscriber without a log got a gap for every missing message;
//! - connections, memory and rows or keys have not grown since the beginning.
#![cfg(unix)]

mod faults;
mod fleet;
mod hold_log;
mod messages;
mod run;
mod server;

pub use run::{Plan, Verdict, run};
pub use server::Store;
