#![doc = include_str!("../README.md")]

mod bus;
mod config;
mod database;
mod notifier;
mod records;
mod run_folder;
mod transaction;

pub use config::{ConnectError, SqliteConfig};
pub use rusqlite::version as sqlite_version;
