//! Gives a child process a wrong wall clock.

use std::path::{Path, PathBuf};
use std::process::Command;

/// Builds a library in `folder` that shifts the wall clock of any process with that library in
/// `LD_PRELOAD`. On platforms other than 64-bit Linux with glibc, skips the calling test instead.
///
/// Rust already needs `cc` as its linker, so unlike libfaketime, this needs no extra package.
pub(crate) fn library(folder: &Path, seconds: i64) -> Option<PathBuf> {
    if !cfg!(all(target_os = "linux", target_env = "gnu", target_pointer_width = "64")) {
        coordinator_servers::skip::skip("skewing a clock requires 64-bit Linux with glibc");
        return None;
    }
    let (source, library) = (folder.join("skew.c"), folder.join(format!("skew{seconds}.so")));
    std::fs::write(&source, include_str!("skew.c")).unwrap();
    let output = Command::new("cc")
        .args(["-shared", "-fPIC", &format!("-DSKEW_SECONDS={seconds}"), "-o"])
        .args([&library, &source])
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
    Some(library)
}
