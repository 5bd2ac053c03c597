//! Checks for a MySQL or MariaDB server.

mod locks;
mod sessions;

use std::time::Duration;

use anyhow::Result;
use coordinator_core::{Backend, Group, with_causes};
use coordinator_node::mysql::__private::{
    Diagnosis, Probe, Unsupported, diagnose, read_only, replication_risks,
};
use coordinator_node::mysql::{ConnectError, MySqlBackend, MySqlConfig};

use super::backend;
use super::common::{self, NO_START};
use super::report::{Level, Report};

/// How long a conflict between servers counts as recent.
const RECENT: Duration = Duration::from_hours(1);

pub(super) async fn examine(report: &mut Report, url: &str, group: &Group) -> Result<()> {
    let config = MySqlConfig::from_url(url)?;
    if config.trusts_empty_store() {
        common::trusts_empty_store(report);
    }
    let config = read_only(config);
    let connected = match Probe::connect(config.clone()).await {
        Ok(mut probe) => {
            version(report, &probe);
            let is_locked = locks::examine(report, &mut probe).await?;
            if is_locked {
                return Ok(());
            }
            // The user may have only one connection left.
            drop(probe);
            MySqlBackend::connect(config).await
        }
        Err(error) => Err(error),
    };

    match connected {
        Ok(store) => {
            report.reached = true;
            let diagnosis = diagnose(&store).await?;
            primary(report, &diagnosis);
            report.ok("schema", format!("version {}", store.schema_version()));
            if let Err(error) = store.check_writes().await {
                report.problem("rights", with_causes(&error)).means(NO_START);
            } else {
                report.ok("writes", "accepted");
            }
            if diagnosis.relies_on_login_cache {
                report
                    .warning("login", "caching_sha2_password without TLS")
                    .means(
                        "After the server restarts, processes can't log in until another client \
                         has logged in as this user.",
                    )
                    .fix("enable TLS on the server and in the URL");
            }
            if let Err(error) = store.check_cleanup().await {
                report
                    .problem("cleanup", with_causes(&error))
                    .means("Old rows can't be deleted, so the tables will keep growing.");
            }
            backend::examine(report, store.clone().into(), group).await?;
            replication(report, store).await?;
        }
        Err(ConnectError::NotInitialized { .. }) => backend::not_initialized(report),
        Err(error @ ConnectError::ReadOnly { .. }) => {
            report.reached = true;
            report.problem("primary", with_causes(&error)).means(NO_START);
        }
        Err(error) => return Err(error.into()),
    }
    Ok(())
}

fn version(report: &mut Report, probe: &Probe) {
    let version = probe.version();
    let Some(Unsupported { product, reason }) = probe.unsupported() else {
        return report.ok("version", version);
    };
    report
        .problem("version", format!("{version}: {product} is not supported"))
        .means(format!("{NO_START} Two of them could hold the same lease, because {reason}."))
        .fix("use `coordinator move` to switch to another store, such as MySQL, Postgres or Redis");
}

/// Reports signs that processes write through more than one server (I11).
fn primary(report: &mut Report, diagnosis: &Diagnosis) {
    const FIX: &str = "connect every process to the same server, and use the others for failover";
    let role = diagnosis
        .cluster
        .map_or("yes".to_owned(), |cluster| format!("a node of a multi-primary {cluster} cluster"));
    if diagnosis.is_used_elsewhere {
        // Otherwise, this may be a new primary that no process has reached yet.
        let is_certain = diagnosis.cluster.is_some() || diagnosis.contested.is_some();
        let level = if is_certain { Level::Problem } else { Level::Warning };
        report
            .add(level, "primary", format!("{role}, but the fleet uses another server"))
            .means(
                "Unless the fleet is failing over to this server, a process with this URL takes \
                 the store over and starts a quarantine.",
            )
            .fix(FIX);
    } else if let Some(ago) = diagnosis.contested {
        let level = if ago < RECENT { Level::Warning } else { Level::Note };
        let found = format!("{role}, but a process used another server {}s ago", ago.as_secs());
        report
            .add(level, "primary", found)
            .means("That started a quarantine. Processes on other servers are now refused.")
            .fix(FIX);
    } else if diagnosis.cluster.is_some() {
        report
            .note("primary", role)
            .means("Only one node can be used at a time, and fences only work on that node.")
            .fix(FIX);
    } else {
        report.ok("primary", role);
    }
}

/// Reports the replication settings that contradict the lossless promise (I10).
async fn replication(report: &mut Report, store: MySqlBackend) -> Result<()> {
    if let Some(locks) = Backend::from(store.clone()).locks
        && locks.store_status().await?.lossless
    {
        for risk in replication_risks(&store).await? {
            common::contradicts_promise(report, &risk.found, &risk.fix);
        }
    }
    Ok(())
}
