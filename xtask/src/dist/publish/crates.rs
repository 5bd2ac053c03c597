//! Publishes the crates, continuing from wherever an earlier attempt stopped.

use std::path::Path;
use std::process::Command;
use std::time::Duration;
use std::{env, thread};

use coordinator_servers::Folder;

use crate::dist::output::VERSION;
use crate::error::Error;
use crate::packages;
use crate::process::{self, cargo};

/// After a burst of five, crates.io accepts one new crate every ten minutes. Cargo doesn't wait.
const RATE_LIMIT_DELAY: Duration = Duration::from_mins(10);

/// `coordinator-kubernetes` leaves the choice of API version to the application, but cargo compiles it
/// alone before uploading it. This is the oldest version that `k8s-openapi` supports.
pub(crate) const KUBERNETES_API: (&str, &str) = ("K8S_OPENAPI_ENABLED_VERSION", "1.33");

pub(super) fn publish(is_dry_run: bool) -> Result<(), Error> {
    if is_dry_run {
        return rehearse();
    }
    publish_missing(is_published, upload)
}

/// Runs the command that publishes the crates, which compiles each one, but stops before uploading.
pub(crate) fn rehearse() -> Result<(), Error> {
    let (all, target): (Vec<_>, _) = (packages::published().collect(), Folder::new(None)?);
    process::run(upload_command(&all, target.path()).args(["--dry-run", "--allow-dirty"]))
}

/// `upload` returns `false` if it was rate limited.
fn publish_missing(
    is_published: impl Fn(&str) -> bool,
    mut upload: impl FnMut(&[&'static str]) -> Result<bool, Error>,
) -> Result<(), Error> {
    let mut missing: Vec<_> = packages::published().collect();
    for _ in 0..=missing.len() {
        missing.retain(|name| !is_published(name));
        if missing.is_empty() || upload(&missing)? {
            return Ok(());
        }
    }
    Err(Error::Unexpected(
        "crates.io keeps rate limiting the uploads; run this again later".to_owned(),
    ))
}

fn is_published(name: &str) -> bool {
    let mut info = cargo(["info", "--registry=crates-io", &format!("{name}@{VERSION}")]);
    // In the workspace, cargo could describe the local crate instead.
    let output = info.current_dir(env::temp_dir()).output();
    let exists = output.is_ok_and(|it| it.status.success());
    if exists {
        println!("{name} {VERSION} is already published");
    }
    exists
}

fn upload(names: &[&'static str]) -> Result<bool, Error> {
    let target = Folder::new(None)?;
    let mut command = upload_command(names, target.path());
    process::announce(&command);
    let output = command.output().map_err(Error::io("start cargo"))?;
    let log = String::from_utf8_lossy(&output.stderr);
    eprint!("{log}");
    if !output.status.success() && log.contains("429 Too Many Requests") {
        println!("waiting {RATE_LIMIT_DELAY:?} for the rate limit");
        thread::sleep(RATE_LIMIT_DELAY);
        return Ok(false);
    }
    process::succeeded(&command, output.status).map(|()| true)
}

/// `target` must be a new directory, because cargo assumes that a given version never changes.
fn upload_command(names: &[&str], target: &Path) -> Command {
    let mut publish = cargo(["publish", "--locked", "--registry=crates-io"]);
    publish.env("CARGO_TARGET_DIR", target).envs([KUBERNETES_API]);
    publish.args(names.iter().map(|name| format!("--package={name}")));
    publish
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use super::*;

    #[test]
    fn each_crate_is_uploaded_once_despite_a_rate_limit_and_an_earlier_attempt() {
        let registry = RefCell::new(vec!["coordinator-core"]);
        let result = publish_missing(
            |name| registry.borrow().contains(&name),
            |names| {
                registry.borrow_mut().push(names[0]);
                Ok(names.len() == 1)
            },
        );
        result.unwrap();
        assert_eq!(registry.take(), packages::published().collect::<Vec<_>>());
    }

    #[test]
    fn a_rate_limit_that_never_ends_is_an_error() {
        assert!(publish_missing(|_| false, |_| Ok(false)).is_err());
    }
}
