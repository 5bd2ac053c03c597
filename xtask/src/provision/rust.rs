//! Finds or installs the oldest supported Rust toolchain.

use std::path::PathBuf;
use std::process::Command;

use super::conda;
use crate::error::Error;

const OLDEST: &str = env!("CARGO_PKG_RUST_VERSION");

/// Returns the directory that contains the toolchain's `cargo` and `rustc`.
pub(crate) fn provide_oldest() -> Result<PathBuf, Error> {
    if let Some(directory) = from_rustup() {
        return Ok(directory);
    }
    let (name, package) = (format!("rust-{OLDEST}"), format!("rust={OLDEST}"));
    let otherwise = format!("run `rustup toolchain install {OLDEST}`");
    conda::provide(&name, &package, "cargo", &otherwise)
}

fn from_rustup() -> Option<PathBuf> {
    let mut which = Command::new("rustup");
    which.args(["which", "--toolchain", OLDEST, "cargo"]);
    let output = which.env("RUSTUP_AUTO_INSTALL", "0").output().ok()?;
    let cargo = PathBuf::from(String::from_utf8(output.stdout).ok()?.trim());
    cargo.is_file().then(|| cargo.with_file_name(""))
}
