#![doc = include_str!("../README.md")]

mod bus;
mod cleanup;
mod clock;
mod config;
mod database;
mod notifier;
mod ownership;
mod presence;
mod records;
mod run_folder;
mod schema;
mod transaction;

pub use config::{ConnectError, SqliteConfig};
pub use rusqlite::version as sqlite_version;
