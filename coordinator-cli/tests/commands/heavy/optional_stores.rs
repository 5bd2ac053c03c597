//! Tests the CLI on a real MySQL or MariaDB server and a real Kubernetes API server.

mod beside;
mod common;
mod fixture;
mod kubernetes;
mod moves;
mod mysql;
