//! Chooses a directory for SQLite test files.

use std::env;
use std::path::PathBuf;
use std::process::Command;

const SHARED_MEMORY: &str = "/dev/shm";
/// Containers default to 64 MiB of shared memory, which some tests would fill.
const NEEDED_KIB: u64 = 2 * 1024 * 1024;

/// Returns a directory for temporary files, in memory if possible. While a build is running, a
/// single disk flush can take longer than a test's TTL.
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
    table.lines().nth(1)?.split_whitespace().nth(3)?.parse().ok()
}
