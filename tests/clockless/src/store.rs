//! An in-memory `ClocklessStore` that runs in tokio's virtual time and injects faults.

mod connection;
mod history;
mod server;

pub use connection::{Connection, Fate, Network};
pub(crate) use history::{BlindWrite, History};
pub use server::{Backup, Defect, Server, Traffic};
