//! `cargo xtask bench postgres`, `cargo xtask bench redis`: the cost of a backend, compared with the best
//! hand-written ("raw") code for the same job on the same server.
//!
//! The raw side and ours alternate round by round within one run, so that both meet the same noise. The ratio is the
//! median of the rounds' ratios. The server is a private one.
#![allow(
    clippy::print_stdout,
    clippy::print_stderr,
    reason = "measurements are there to be printed"
)]
#![allow(
    clippy::cast_precision_loss,
    reason = "counts and spans far below 2^52"
)]

#[cfg(unix)]
mod claimant;
#[cfg(unix)]
mod crowd;
#[cfg(unix)]
mod figure;
#[cfg(unix)]
mod fleet;
#[cfg(unix)]
mod flow;
#[cfg(unix)]
mod growth;
#[cfg(unix)]
mod messages;
#[cfg(unix)]
mod nodes;
#[cfg(unix)]
mod pace;
#[cfg(unix)]
mod postgres;
#[cfg(unix)]
mod redis;
#[cfg(unix)]
mod run;
#[cfg(unix)]
mod sqlite;

#[cfg(unix)]
fn main() -> anyhow::Result<()> {
    run::run()
}

#[cfg(not(unix))]
fn main() {
    println!("these measurements kill and suspend processes, which needs Unix");
}
