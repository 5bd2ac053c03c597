#![doc = include_str!("../README.md")]

mod bus;
mod config;
mod database;
mod notifier;
mod probe;
mod records;
mod run_folder;
mod transaction;

pub use config::{ConnectError, SqliteConfig};
#[doc(hidden)]
pub use probe::{Contents, Probe};
