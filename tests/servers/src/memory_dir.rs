//! Where tests keep SQLite files.

use std::env;
use std::path::PathBuf;
use std::process::Command;

const SHARED_MEMORY: &str = "/dev/shm";
/// A container has 64 MiB there by default, which some tests would fill.
const NEEDED_KIB: u64 = 2 * 1024 * 1024;

/// A directory for temporary files, in memory if possible: during a build, one flush to disk can
/// outlast the TTLs of a test.
pub fn memory_dir() -> PathBuf {
    if free_kib().is_some_and(|free| free >= NEEDED_KIB) {
        SHARED_MEMORY.into()
    } else {
        env::temp_dir()
    }
}

fn free_kib() -> Option<u64> {
    let output = Command::new("df").args(["-Pk", SHARED_MEMORY]).output();
    let table = String::from_utf8(output.ok()?.stdout).ok()?;
    table
        .lines()
        .nth(1)?
        .split_whitespace()
        .nth(3)?
        .parse()
        .ok()
}
