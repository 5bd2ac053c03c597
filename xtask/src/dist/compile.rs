//! Compiles the command and the Node addon, in a build directory that maturin shares.

use std::path::PathBuf;
use std::process::Command;

use super::output::Profile;
use super::platform::Platform;
use crate::error::Error;
use crate::process;
use crate::provision::cross::Toolchain;

/// Builds the command with all stores, and returns its path.
pub(super) fn command(platform: &Platform, profile: Profile) -> Result<PathBuf, Error> {
    let mut cargo = Toolchain::provide(platform.command_target)?.cargo("build")?;
    cargo.args(["--locked", "--package=coordinator-cli", "--all-features"]);
    process::run(for_command(&mut cargo, platform).args(profile.flag()))?;
    let built = directory().join(platform.command_target);
    Ok(built.join(profile.directory()).join(platform.executable()))
}

/// Builds the Node addon, and returns its path.
pub(super) fn addon(platform: &Platform, profile: Profile) -> Result<PathBuf, Error> {
    let mut cargo = Toolchain::provide(platform.target)?.cargo("build")?;
    cargo.args(["--locked", "--package=coordinator-napi"]);
    process::run(for_library(&mut cargo, platform).args(profile.flag()))?;
    let name = match platform.os() {
        "macos" => "libcoordinator_napi.dylib",
        "windows" => "coordinator_napi.dll",
        _ => "libcoordinator_napi.so",
    };
    let built = library_directory(platform).join(platform.target);
    Ok(built.join(profile.directory()).join(name))
}

/// Adds the settings for building the command.
pub(super) fn for_command<'a>(build: &'a mut Command, platform: &Platform) -> &'a mut Command {
    if platform.os() == "windows" {
        // Windows doesn't come with the Visual C++ runtime.
        build.env("CARGO_ENCODED_RUSTFLAGS", "-Ctarget-feature=+crt-static");
    }
    build.env("CARGO_TARGET_DIR", directory())
}

/// Adds the settings for building a shared library.
pub(super) fn for_library<'a>(build: &'a mut Command, platform: &Platform) -> &'a mut Command {
    if platform.is_musl() {
        // A library must use the C library of the process that loads it.
        build.env("CARGO_ENCODED_RUSTFLAGS", "-C\x1ftarget-feature=-crt-static");
        return build.env("CARGO_TARGET_DIR", library_directory(platform));
    }
    for_command(build, platform)
}

/// On musl, the libraries have the command's target but other flags. In one directory, each build
/// would invalidate the other.
fn library_directory(platform: &Platform) -> PathBuf {
    if platform.is_musl() {
        directory().with_file_name("build-musl-libraries")
    } else {
        directory()
    }
}

fn directory() -> PathBuf {
    process::target_dir().join("dist").join("build")
}
