//! Checks that exactly one of the hosts in a URL is a primary.

use std::collections::BTreeMap;

use coordinator_core::with_causes;

use super::common::list;
use super::report::Report;

pub(super) enum Role {
    /// `run` identifies the server process, so that a server listed under two names is only counted
    /// once.
    Primary {
        run: String,
    },
    Standby,
}

/// Checks the hosts' roles. `hosts` is empty for a single-host URL, in which case nothing is
/// reported.
pub(super) fn one_primary(report: &mut Report, hosts: Vec<(String, anyhow::Result<Role>)>) {
    let count = hosts.len();
    let mut primaries = BTreeMap::new();
    let mut all_reachable = true;
    for (host, role) in hosts {
        match role {
            Ok(Role::Primary { run }) => {
                primaries.entry(run).or_insert(host);
            }
            Ok(Role::Standby) => {}
            Err(error) => {
                all_reachable = false;
                let cause = with_causes(error.as_ref());
                report
                    .warning("hosts", format!("cannot check {host}: {cause}"))
                    .means("It can't take over in a failover, and it may be a second primary.")
                    .fix("repair that host, or remove it from the URL");
            }
        }
    }

    let mut primaries: Vec<_> = primaries.into_values().collect();
    primaries.sort();
    match primaries.as_slice() {
        [_, _, ..] => {
            let found = format!("{} writable primaries: {}", primaries.len(), list(&primaries));
            report
                .problem("hosts", found)
                .means("Processes that connect to different primaries can hold the same lease.")
                .fix("stop all but one primary or make them standbys, or remove them from the URL");
        }
        [primary] if all_reachable => {
            report.ok("hosts", format!("{primary} is the only primary among {count} hosts"));
        }
        _ => {}
    }
}
