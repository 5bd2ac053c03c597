//! The demo in `demo/`, built with support for Postgres and Redis:
//! `cargo run --release --example demo -- --backend URL`.
//!
//! To run it in memory, use `cargo run -p coordinator-demo`, which builds much faster.

fn main() -> std::process::ExitCode {
    coordinator_demo::main()
}
