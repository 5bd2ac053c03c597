//! Lets the fleet benchmark slow down its servers' disk.

use std::process::Command;

use coordinator_servers::Folder;

use crate::error::Error;
use crate::process;

/// Preloads `slow_flush.c` into `bench` and its children. Keep the folder until they have exited.
pub(super) fn preload(bench: &mut Command) -> Result<Folder, Error> {
    let folder = Folder::new(None).map_err(|error| Error::Server(error.to_string()))?;
    let [library, switch] = ["slow_flush.so", "slow"].map(|name| folder.path().join(name));
    let mut compile = Command::new("cc");
    compile.args(["-shared", "-fPIC", "-Wall", "-Werror", "-o"]);
    compile.arg(&library);
    compile.arg(format!("-DSWITCH=\"{}\"", switch.display()));
    process::run(compile.arg(process::root().join("xtask/src/bench/slow_flush.c")))?;
    // Postgres may run as another user.
    process::run(Command::new("chmod").args(["-R", "a+rX"]).arg(folder.path()))?;
    bench.env("LD_PRELOAD", library);
    bench.env("COORDINATOR_TEST_SLOW_FLUSH", switch);
    Ok(folder)
}
