//! Runs the demo in memory and on each store.

use std::ffi::OsStr;
use std::process::{Command, Stdio};

use coordinator_servers::{Kubernetes, MySql};

use crate::error::Error;
use crate::provision::{Servers, Store, kubernetes, mysql};
use crate::report::Steps;
use crate::{examples, process};

/// Each seed produces different faults and handoffs.
const SEEDS: [&str; 2] = ["1", "2"];

pub(super) fn everywhere(steps: &mut Steps) {
    steps.step("build examples", || examples::build(&[]).map(drop));
    steps.step("demo in memory", || {
        let run = |seed| process::run(program().args(["--seed", seed]));
        SEEDS.into_iter().try_for_each(run)
    });
    steps.step("demo on Postgres", || on("Postgres", Store::Postgres));
    steps.step("demo on Redis", || on("Redis", Store::Redis));
    steps.step("demo on MySQL", || at("MySQL", mysql::start()?.as_ref().map(MySql::url)));
    steps.step("demo on Kubernetes", || {
        let server = kubernetes::start()?;
        at("Kubernetes", server.as_ref().map(Kubernetes::url))
    });
}

pub(super) fn program() -> Command {
    let mut demo = process::built("debug", "examples/demo");
    demo.current_dir(process::root()).stdin(Stdio::null());
    demo
}

fn on(name: &str, store: Store) -> Result<(), Error> {
    let servers = Servers::if_available(store)?;
    let no_url = || Error::Server("the server has no URL".to_owned());
    let url = servers.as_ref().map(|it| it.url(store).ok_or_else(no_url));
    at(name, url.transpose()?)
}

/// Runs the demo against a real store, killing and freezing real processes.
fn at(name: &str, url: Option<impl AsRef<OsStr>>) -> Result<(), Error> {
    let Some(url) = url else {
        println!("SKIPPED the demo on {name}: no server available");
        return Ok(());
    };
    // Don't print the URL, which may contain a password.
    process::run_as(&format!("the demo on {name}"), program().arg("--backend").arg(url))
}
