//! `coordinator doctor` and `coordinator migrate`, against private stores.

#![cfg(test)]
#![cfg(unix)]

mod fixture;
mod postgres;
mod redis;
mod replication;
#[path = "../support/postgres.rs"]
mod servers;
mod sqlite;
