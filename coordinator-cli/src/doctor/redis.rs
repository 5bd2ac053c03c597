//! The checks of a Redis or Valkey server, or of all primaries of a cluster.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::{Context as _, Result, bail};
use coordinator_core::{Group, Guarantee, with_causes};
use coordinator_node::redis::{ConnectError, Probe, RedisConfig};
use futures_util::future::join_all;

use super::common::{self, Member, NO_START};
use super::hosts::{self, Role};
use super::report::Report;

const CONNECTIONS_PER_PROCESS: u64 = 5;

pub(super) async fn examine(report: &mut Report, url: &str, group: &Group) -> Result<()> {
    let config = &RedisConfig::from_url(url)?;
    let probe = &match Probe::connect(config.clone()).await {
        Err(ConnectError::Replica { host }) => {
            report.reached = true;
            common::not_primary(report, &format!("{host} is a read-only replica"));
            return Ok(());
        }
        probe => probe?,
    };
    report.reached = true;
    // Before the handshake, which subscribes as a process does.
    let pattern = format!("{}:wake:*", config.namespace);
    let listeners = probe.query(&["PUBSUB", "CHANNELS", &pattern]).await;
    server(report, probe).await?;
    let is_usable = handshake(report, probe, config, group).await?;
    if config.trust_empty_store {
        common::trusts_empty_store(report);
    }
    // No setting provides these two guarantees, so the backend has no remedy to offer.
    let guarantees = probe
        .guarantees()
        .missing(
            Guarantee::SurvivesFailover,
            "Redis replicates asynchronously",
            "use Postgres with a synchronous standby",
        )
        .missing(
            Guarantee::SeesDeadHolders,
            "Redis cannot distinguish a dead process from a silent one",
            "choose a short ttl, or use Postgres",
        );
    common::guarantees(report, &guarantees);
    common::timing(report, async || clocks(probe).await).await?;
    for (host, info) in probe.query(&["INFO"]).await? {
        capacity(report, &host, &info.concat());
    }
    // Processes do not need permission for `PUBSUB`, so a refusal is not a finding.
    if let Ok(listeners) = listeners {
        let count: usize = listeners.iter().map(|(_, channels)| channels.len()).sum();
        report.ok(
            "processes",
            format!("{count} connected to namespace `{}`", config.namespace),
        );
    }
    if is_usable {
        common::members(report, group, Member::live_in(&probe.members(group).await?));
    }
    let roles =
        single_host_urls(&config.url).map(async |(host, url)| (host, role(config, url).await));
    hosts::one_primary(report, join_all(roles).await);
    Ok(())
}

/// Splits a URL that lists several servers into each host and its own URL. Sentinels and clusters
/// choose their primaries themselves, so their URLs yield nothing.
fn single_host_urls(url: &str) -> impl Iterator<Item = (String, String)> {
    let (scheme, rest) = url.split_once("://").unwrap_or_default();
    let address = rest.split('?').next().unwrap_or_default();
    let (login, rest) = rest.split_at(address.rfind('@').map_or(0, |at| at + 1));
    let (hosts, path) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
    let is_list =
        hosts.contains(',') && !scheme.ends_with("sentinel") && !scheme.ends_with("cluster");
    let hosts = hosts.split(',').filter(move |_| is_list);
    hosts.map(move |host| (host.to_owned(), format!("{scheme}://{login}{host}{path}")))
}

async fn role(config: &RedisConfig, url: String) -> Result<Role> {
    let mut config = config.clone();
    config.url = url;
    let probe = match Probe::connect(config).await {
        Err(ConnectError::Replica { .. }) => return Ok(Role::Standby),
        probe => probe?,
    };
    let answers = probe.query(&["INFO", "server"]).await?;
    let mut lines = answers
        .iter()
        .flat_map(|(_, texts)| texts)
        .flat_map(|text| text.lines());
    let run = lines.find_map(|line| line.strip_prefix("run_id:"));
    let run = run.context("the server reports no run_id")?.to_owned();
    Ok(Role::Primary { run })
}

async fn server(report: &mut Report, probe: &Probe) -> Result<()> {
    let eviction = match probe.check_server().await {
        Err(ConnectError::Evicts { host, policy }) => {
            Some(format!("{host} has maxmemory-policy {policy}"))
        }
        other => other.map(|()| None)?,
    };
    let version = match probe.setting("valkey_version") {
        Some(version) => format!("Valkey {version}"),
        None => format!(
            "Redis {}",
            probe.setting("redis_version").unwrap_or_default()
        ),
    };
    report.ok("version", version);
    let has_replicas = probe
        .setting("connected_slaves")
        .is_some_and(|count| count != "0");
    if has_replicas && !probe.stops_when_cut_off() {
        report
            .warning(
                "primary",
                "yes, but it also accepts writes when cut off from its replicas",
            )
            .means("After a fail-over two processes may hold one lease.")
            .fix("set `min-replicas-to-write 1`, on Redis 6.2.7 or later");
    } else {
        report.ok("primary", "yes");
    }
    if let Some(found) = eviction {
        report
            .problem("settings", found)
            .means("No process can start, and running ones get no new lease.")
            .fix("set `maxmemory-policy noeviction`");
    }
    Ok(())
}

/// Returns whether the user may use the namespace.
async fn handshake(
    report: &mut Report,
    probe: &Probe,
    config: &RedisConfig,
    group: &Group,
) -> Result<bool> {
    match probe.handshake(group).await {
        Ok(quarantine) => {
            report.ok(
                "rights",
                format!("the user may use namespace `{}`", config.namespace),
            );
            common::max_ttl(report, config.max_ttl, config.max_ttl);
            common::quarantine(report, quarantine);
        }
        Err(ConnectError::OtherMaxTtl { stored, ours, .. }) => {
            common::max_ttl(report, stored, ours);
        }
        Err(ConnectError::Refused { source, .. }) => {
            report
                .problem("rights", source.to_string())
                .means(NO_START)
                .fix("let an administrator run that command");
            return Ok(false);
        }
        Err(error) => return Err(error.into()),
    }
    match probe.check_writes(group).await {
        Ok(()) => report.ok("writes", "accepted"),
        Err(error) => {
            report
                .problem("writes", with_causes(&error))
                .means("Nothing is granted, and leases may expire.");
        }
    }
    Ok(true)
}

async fn clocks(probe: &Probe) -> Result<Vec<SystemTime>> {
    let answers = probe.query(&["TIME"]).await?;
    let clocks = answers.iter().map(|(host, time)| {
        let [seconds, micros] = time.as_slice() else {
            bail!("{host} does not report its time");
        };
        Ok(UNIX_EPOCH
            + Duration::from_secs(seconds.parse()?)
            + Duration::from_micros(micros.parse()?))
    });
    clocks.collect()
}

/// Judges the answer of one server to `INFO`.
fn capacity(report: &mut Report, host: &str, info: &str) {
    let text = |name| {
        info.lines()
            .find_map(|line| line.strip_prefix(name)?.strip_prefix(':'))
    };
    let number = |name| text(name)?.parse::<u64>().ok();
    if let (Some(used), Some(limit)) = (number("used_memory"), number("maxmemory")) {
        let found = format!("{} of {} MiB in use at {host}", used >> 20, limit >> 20);
        if limit == 0 {
            report.ok(
                "memory",
                format!("{} MiB in use at {host}, no limit", used >> 20),
            );
        } else if used < limit / 10 * 9 {
            report.ok("memory", found);
        } else {
            report
                .warning("memory", found)
                .means("A full server refuses writes, or evicts keys.")
                .fix("raise `maxmemory`, or delete other data");
        }
    }
    if let (Some(used), Some(allowed)) = (number("connected_clients"), number("maxclients")) {
        common::connections(
            report,
            used,
            allowed,
            CONNECTIONS_PER_PROCESS,
            &format!("maxclients at {host}"),
        );
    }
}
