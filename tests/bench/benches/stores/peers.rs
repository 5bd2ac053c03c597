//! Compares Coordinator with the tools that you might use instead. The peer is the baseline.
//!
//! Every contender is a separate process, every lease has the same TTL, and each group starts its
//! own servers. Postgres and etcd flush their commits, and Redis has persistence off. The Redlock
//! and etcd clients are in `tests/peers`. The etcd client uses gRPC, not the JSON gateway.

pub(crate) mod clients;
mod comparison;
pub(crate) mod contender;
mod etcd;
pub(crate) mod failover;
pub(crate) mod protocol;
mod throughput;

use std::env::current_exe;
use std::path::PathBuf;

use anyhow::Result;
use coordinator_harness::{Postgres, Redis};
use coordinator_servers::{Folder, find_program};

pub(crate) use self::clients::run_as_client;
use self::comparison::{Metric, measure};
use self::contender::{NAME, Tool};
use self::etcd::Etcd;
use self::protocol::TTL;
use crate::figure::{Figure, Target};
use crate::postgres::SETTINGS;
use crate::programs;
use crate::run::{Effort, Group};

pub(crate) const GROUPS: &[Group<Effort>] = &[
    ("advisory", |effort| Box::pin(advisory(*effort))),
    ("redlock", |effort| Box::pin(redlock(*effort))),
    ("etcd/lock", |effort| Box::pin(etcd(*effort, "lock", clients::LOCK))),
    ("etcd/election", |effort| Box::pin(etcd(*effort, "election", clients::ELECTION))),
    ("exec", |effort| Box::pin(exec(*effort))),
];

/// What each tool guarantees, printed above the results.
pub(crate) const GUARANTEES: &str = "\
- Coordinator: a renewed lease with a fencing token. `exec` kills its program before the lease can move.
- pg_advisory_lock: held until the session ends. It has no TTL or fencing token, and writes nothing to disk.
- rslock: a key with a TTL, here on one server. It has no fencing token or queue; waiters retry within 200 ms.
- etcd: a renewed lease with a queue and a revision for fencing. Raft replicates it, but here to one member.
- etcdctl lock: etcd's lock. The program keeps running if `etcdctl` is killed or loses its lease.
- flock -o: a kernel lock on one machine, with no TTL or fencing token. The program outlives a killed `flock`.
";

const ETCDCTL: &str = "etcdctl lock";
const EXEC_ON_POSTGRES: &str = "exec --lock on Postgres";

async fn advisory(effort: Effort) -> Result<Vec<Figure>> {
    let Some(postgres) = start_postgres().await? else {
        return Ok(Vec::new());
    };
    let url = postgres.url();
    let ours = Tool::library("lock on Postgres", current_exe()?, clients::LOCK, &url);
    let peer = Tool::library("pg_advisory_lock", current_exe()?, clients::ADVISORY, &url);
    let results = measure(effort, &[ours, peer]).await?;
    Ok(results[0].figures(Some(&results[1]), |metric| match metric {
        Metric::Handoffs => Target::AtLeast(600.0),
        _ => Target::Nothing,
    }))
}

async fn redlock(effort: Effort) -> Result<Vec<Figure>> {
    let Some(redis) = start_redis().await? else {
        return Ok(Vec::new());
    };
    let ours =
        Tool::library("lock on Redis", current_exe()?, clients::LOCK, &without_quarantine(&redis));
    let peer = Tool::library("rslock", programs::peers()?, "redlock", &redis.url());
    compare(effort, ours, peer).await
}

async fn etcd(effort: Effort, service: &str, our_client: &str) -> Result<Vec<Figure>> {
    let (Some(etcd), Some(postgres)) = (start_etcd().await?, start_postgres().await?) else {
        return Ok(Vec::new());
    };
    let label = format!("{service} on Postgres");
    let ours = Tool::library(&label, current_exe()?, our_client, &postgres.url());
    let peer = Tool::library("etcd", programs::peers()?, &format!("etcd-{service}"), &etcd.url);
    compare(effort, ours, peer).await
}

async fn compare(effort: Effort, ours: Tool, peer: Tool) -> Result<Vec<Figure>> {
    let results = measure(effort, &[ours, peer]).await?;
    Ok(results[0].figures(Some(&results[1]), |_| Target::Nothing))
}

/// Compares `exec` on every store with both `etcdctl lock` and `flock`.
async fn exec(effort: Effort) -> Result<Vec<Figure>> {
    let (postgres, redis) = (start_postgres().await?, start_redis().await?);
    let (etcd, folder) = (start_etcd().await?, Folder::new(None)?);
    let (directory, ttl) = (folder.path().display(), format!("--ttl={}", TTL.as_secs()));
    let mut tools = Vec::new();
    if let (Some(etcd), Some(etcdctl)) = (&etcd, find("etcdctl")) {
        let arguments = ["--endpoints", &etcd.url, "lock", &ttl, NAME, "--"];
        tools.push(Tool::wrapper(ETCDCTL, etcdctl, &arguments));
    }
    if let Some(flock) = find("flock") {
        // Without `-o`, the program would inherit the lock and keep it after `flock` is killed.
        tools.push(Tool::wrapper("flock -o", flock, &["-o", &format!("{directory}/{NAME}")]));
    }
    let peer_count = tools.len();
    let stores = [
        postgres.as_ref().map(|it| (EXEC_ON_POSTGRES, it.url())),
        redis.as_ref().map(|it| ("exec --lock on Redis", without_quarantine(it))),
        Some(("exec --lock on SQLite", format!("sqlite:{directory}/store"))),
    ];
    for (label, url) in stores.into_iter().flatten() {
        let arguments = ["exec", "-q", "--backend", &url, &ttl, "--lock", NAME, "--"];
        tools.push(Tool::wrapper(label, programs::coordinator()?, &arguments));
    }
    let results = measure(effort, &tools).await?;
    let (peers, ours) = results.split_at(peer_count);
    let mut figures = Vec::new();
    // If no peer is installed, report `exec` without a baseline.
    for peer in (0..peer_count.max(1)).map(|index| peers.get(index)) {
        let peer_label = peer.map(|it| it.label.as_str());
        for ours in ours {
            figures
                .extend(ours.figures(peer, |metric| exec_target(metric, &ours.label, peer_label)));
        }
    }
    Ok(figures)
}

fn exec_target(metric: Metric, ours: &str, peer: Option<&str>) -> Target {
    match (metric, ours, peer) {
        (Metric::KillFailover, ..) => Target::AtMost(0.3),
        (Metric::Uncontended | Metric::CleanFailover, EXEC_ON_POSTGRES, Some(ETCDCTL)) => {
            Target::RatioAtMost(1.0)
        }
        _ => Target::Nothing,
    }
}

pub(crate) async fn start_postgres() -> Result<Option<Postgres>> {
    Ok(report_if_missing("Postgres", Postgres::start(SETTINGS).await?))
}

pub(crate) async fn start_redis() -> Result<Option<Redis>> {
    Ok(report_if_missing("Redis", Redis::start(&[]).await?))
}

pub(crate) async fn start_etcd() -> Result<Option<Etcd>> {
    match find("etcd") {
        Some(program) => Etcd::start(&program).await.map(Some),
        None => Ok(None),
    }
}

pub(crate) fn without_quarantine(redis: &Redis) -> String {
    format!("{}?trust_empty_store=true", redis.url())
}

fn find(program: &str) -> Option<PathBuf> {
    report_if_missing(program, find_program(program, &[]))
}

fn report_if_missing<T>(name: &str, found: Option<T>) -> Option<T> {
    if found.is_none() {
        println!("{name} is not installed; skipping the comparisons that need it\n");
    }
    found
}
