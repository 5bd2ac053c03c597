//! Runs real `coordinator` processes on a private store, injects a fault, and records when their
//! programs run. The availability benchmark and the command's end-to-end tests share this code.
//!
//! All calls are blocking. Requires Linux.
#![cfg(target_os = "linux")]

pub mod bench;
mod etcd;
mod fleet;
mod history;
mod jobs;
mod observer;
mod store;

pub use fleet::{Fleet, Member};
pub use history::{History, Run};
pub use jobs::{DailyJobs, Runner};
pub use store::{Kind, Outage, Setup, Store};

use std::thread;
use std::time::Instant;

/// Sleeps until `time`, unless it has passed.
pub fn sleep_until(time: Instant) {
    thread::sleep(time.saturating_duration_since(Instant::now()));
}
