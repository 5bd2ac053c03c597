//! Tests `coordinator doctor` and `coordinator migrate` against dedicated test stores.

mod fixture;
mod locks;
mod postgres;
mod redis;
mod replication;
mod security;
mod sqlite;
