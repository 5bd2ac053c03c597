//! Builds the hosts and runs them against real servers.

use std::process::Command;

use super::servers::TlsServers;
use super::{Outside, minimum};
use crate::artifacts;
use crate::error::Error;
use crate::examples::LIMIT;
use crate::process;

/// Runs the named hosts, or all of them.
pub(super) fn hosts(outside: &Outside, names: &[String]) -> Result<(), Error> {
    if let Some(unknown) = names.iter().find(|name| !outside.hosts.contains(name)) {
        let known = outside.hosts.join(", ");
        return Err(Error::Usage(format!("unknown host `{unknown}`; available hosts: {known}")));
    }
    let servers = TlsServers::start()?;
    let selected = outside.hosts.iter();
    let selected = selected.filter(|host| names.is_empty() || names.contains(host));
    let failed = selected.filter_map(|host| {
        let error = build_and_run(outside, host, &servers).err()?;
        Some(format!("{host}: {error}"))
    });
    let failed: Vec<_> = failed.collect();
    if failed.is_empty() { Ok(()) } else { Err(Error::Unexpected(failed.join("; "))) }
}

fn build_and_run(outside: &Outside, host: &str, servers: &TlsServers) -> Result<(), Error> {
    let mut build = outside.cargo(host, &["build", "--keep-going"]);
    build.arg("--config=profile.dev.debug=false");
    build.env("CARGO_TARGET_DIR", process::target_dir().join("hosts"));
    for program in artifacts::build("bin", build.env("CARGO_INCREMENTAL", "0"))? {
        let mut command = Command::new(program.executable);
        command.current_dir(outside.path(host));
        command.envs(servers.variables());
        if host == minimum::HOST {
            command.args(servers.store_urls()).arg("sqlite:fleet.db");
        } else {
            command.arg(servers.plain_postgres_url());
        }
        process::run_for(&mut command, LIMIT)?;
    }
    Ok(())
}
