//! `cargo xtask examples`: checks that every example succeeds within a time limit.

use std::ffi::OsString;
use std::process::{Command, Stdio};
use std::time::Duration;

use crate::artifacts::{self, Artifact};
use crate::error::Error;
use crate::provision::{Servers, Store};
use crate::{process, shared_build};

/// The timeout per example. Examples run in virtual time or take a few seconds.
pub(crate) const LIMIT: Duration = Duration::from_mins(1);

/// The name of the demo, which is excluded by default because it has its own CI steps.
const DEMO: &str = "demo";

/// Maps a substring of an example's name to the store it needs.
const ON_STORES: [(&str, Store); 2] = [("postgres_", Store::Postgres), ("redis_", Store::Redis)];

/// The environment variable that passes the store's URL to an example.
const URL: &str = "COORDINATOR_URL";

pub(crate) fn run(names: &[String]) -> Result<(), Error> {
    run_each(&build(names)?)
}

/// Builds all examples and returns the named ones. With no names, returns all except the demo.
pub(crate) fn build(names: &[String]) -> Result<Vec<Artifact>, Error> {
    let mut build = shared_build::cargo("build");
    chosen(artifacts::build("example", build.arg("--examples"))?, names)
}

/// Runs each example to completion, starting stores as needed.
pub(crate) fn run_each(examples: &[Artifact]) -> Result<(), Error> {
    let (mut failed, mut skipped) = (Vec::new(), Vec::new());
    let mut stores = Stores::default();
    for example in examples {
        let mut command = Command::new(&example.executable);
        command.current_dir(process::root()).stdin(Stdio::null());
        if let Some(store) = needed_by(&example.name) {
            let Some(url) = stores.url(store)? else {
                skipped.push(example.name.as_str());
                continue;
            };
            command.env(URL, url);
        }
        println!();
        if let Err(error) = process::run_for(&mut command, LIMIT) {
            println!("{error}");
            failed.push(error.to_string());
        }
    }
    if !skipped.is_empty() {
        println!("\nSKIPPED (no server available): {}", skipped.join(", "));
    }
    println!(
        "\nexamples: {} passed, {} failed, {} skipped",
        examples.len() - failed.len() - skipped.len(),
        failed.len(),
        skipped.len()
    );
    if failed.is_empty() { Ok(()) } else { Err(Error::Unexpected(failed.join("; "))) }
}

fn needed_by(example: &str) -> Option<Store> {
    let mut needed = ON_STORES.iter();
    let needed = needed.find(|(word, _)| example.contains(word));
    needed.map(|(_, store)| *store)
}

/// Stores for the examples, started on first use.
#[derive(Default)]
struct Stores(Vec<(Store, Option<Servers>)>);

impl Stores {
    /// Returns a store's URL. If the store is unavailable, prints the reason and returns `None`.
    fn url(&mut self, store: Store) -> Result<Option<OsString>, Error> {
        if self.0.iter().all(|(known, _)| *known != store) {
            self.0.push((store, Servers::if_available(store)?));
        }
        let found = self.0.iter().find(|(known, _)| *known == store);
        let servers = found.and_then(|(_, servers)| servers.as_ref());
        Ok(servers.and_then(|servers| servers.url(store)))
    }
}

fn chosen(all: Vec<Artifact>, names: &[String]) -> Result<Vec<Artifact>, Error> {
    if names.is_empty() {
        let found: Vec<_> = all.into_iter().filter(|example| example.name != DEMO).collect();
        if found.is_empty() {
            return Err(Error::Unexpected("no examples found".to_owned()));
        }
        return Ok(found);
    }
    if let Some(unknown) = names.iter().find(|name| all.iter().all(|one| one.name != **name)) {
        let known: Vec<_> = all.iter().map(|example| example.name.as_str()).collect();
        return Err(Error::Usage(format!(
            "unknown example `{unknown}`; available examples: {}",
            known.join(", ")
        )));
    }
    Ok(all.into_iter().filter(|example| names.contains(&example.name)).collect())
}
