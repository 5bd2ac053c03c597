//! Checks the workspace against the baseline in `tests/released`, whose README describes it.
//!
//! `cargo xtask released` compiles the release's Rust programs against the workspace, and runs them.
//! `cargo xtask packages` does that for the README and the examples outside the checkout.

mod breaks;
mod compile;
mod guides;
mod manifest;
mod run;
mod snapshot;
pub(crate) mod sources;

use std::path::Path;

use coordinator_servers::Folder;

pub(crate) use self::compile::list_libraries;
use self::compile::{Scope, linked};
pub(crate) use self::manifest::Manifest;
use self::run::Scenario;
use crate::artifacts::Artifact;
use crate::error::Error;

/// `cargo xtask released`.
pub(crate) fn check() -> Result<(), Error> {
    check_baseline()?;
    if !sources::has_history("the released programs")? {
        return Ok(());
    }
    list_libraries()?;
    compile::all(Scope::All)?;
    run::all(&linked(Scope::All)?, Folder::new(None)?.path())
}

/// Checks that the snapshot is intact, and that the changelog has a step for each break.
pub(crate) fn check_baseline() -> Result<(), Error> {
    snapshot::check()?;
    breaks::check()
}

/// Type-checks every program, and links those that [`run_for_ci`] runs.
pub(crate) fn compile_for_ci() -> Result<(), Error> {
    if !sources::has_history("the released programs")? {
        return Ok(());
    }
    compile::all(Scope::Changed)
}

pub(crate) fn run_for_ci() -> Result<(), Error> {
    if !sources::has_history("running the released programs")? {
        return Ok(());
    }
    run::all(&linked(Scope::Changed)?, Folder::new(None)?.path())
}

/// Runs programs that cargo has built from the manifest, in the directory `outside`.
pub(crate) fn run_built(programs: Vec<Artifact>, outside: &Path) -> Result<(), Error> {
    let programs = programs.into_iter().map(|it| (it.executable, Scenario::of(&it.name)));
    run::all(&programs.collect::<Vec<_>>(), outside)
}
