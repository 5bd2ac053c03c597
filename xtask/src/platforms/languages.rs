//! Builds the Python and Node packages for Windows, and runs an election in each under Wine.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::platform::{self, Platform};
use super::takeover;
use crate::error::Error;
use crate::provision::emulators::{self, MINGW};
use crate::{bindings, process};

pub(super) fn run(windows: &Platform) -> Result<(), Error> {
    let mut build = windows.cargo("build")?;
    build.args(["--package=coordinator-python", "--package=coordinator-napi"]);
    process::run(build.arg("--locked").env("LIBNODE_PATH", empty_libnode()?))?;
    python(windows).and(node(windows))
}

/// With MinGW, `napi` insists on linking this library, although it finds Node's functions at run
/// time. Returns the library's directory.
fn empty_libnode() -> Result<PathBuf, Error> {
    let directory = platform::scratch("libnode")?;
    let mut compile = Command::new(MINGW);
    compile.args(["-shared", "-xc", "/dev/null", "-o"]);
    process::run(compile.arg(directory.join("libnode.dll")))?;
    Ok(directory)
}

fn python(windows: &Platform) -> Result<(), Error> {
    let python = emulators::provide_windows_python()?;
    let site = platform::scratch("site-packages")?;
    let package = source("bindings/python/python/coordinator_fleet");
    process::run(Command::new("cp").arg("-R").arg(package).arg(&site))?;
    let module = site.join("coordinator_fleet/_native.pyd");
    copy(&platform::windows_library("_native.dll"), &module)?;
    ["blocking.py", "asynchronous.py"].iter().try_for_each(|name| {
        let program = install_program(name, &site)?;
        takeover::check(windows, name, || with_argument(windows, &python, &program))
    })
}

fn node(windows: &Platform) -> Result<(), Error> {
    let node = emulators::provide_windows_node()?;
    let package = platform::scratch("node-package")?;
    bindings::compile_typescript(&package.join("dist"))?;
    let addon = package.join("dist/coordinator.node");
    copy(&platform::windows_library("coordinator_napi.dll"), &addon)?;
    // The manifest lets a program in this directory import the package by name.
    let manifest = source("bindings/node/package.json");
    copy(&manifest, &package.join("package.json"))?;
    let program = install_program("leader.mjs", &package)?;
    takeover::check(windows, "node", || with_argument(windows, &node, &program))
}

fn install_program(name: &str, directory: &Path) -> Result<PathBuf, Error> {
    let path = directory.join(name);
    copy(&source("xtask/src/platforms/programs").join(name), &path)?;
    Ok(path)
}

fn with_argument(windows: &Platform, interpreter: &Path, program: &Path) -> Command {
    let mut command = windows.command(interpreter);
    command.arg(program);
    command
}

fn source(path: &str) -> PathBuf {
    process::root().join(path)
}

fn copy(from: &Path, to: &Path) -> Result<(), Error> {
    let copied = fs::copy(from, to).map(drop);
    copied.map_err(Error::io(format!("copy {}", from.display())))
}
