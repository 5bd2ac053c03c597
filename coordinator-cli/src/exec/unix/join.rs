//! Connects to the store and joins the group.

use std::hash::{BuildHasher as _, RandomState};
use std::os::unix::fs::MetadataExt as _;
use std::pin::pin;
use std::time::Duration;
use std::{fs, process};

use anyhow::{Context as _, ensure};
use coordinator_core::trust::{MAX_TTL, MIN_TTL};
use coordinator_node::__private::{EarlyStop, stop_early, unique_name};
use coordinator_node::{Backend, Node, NodeBuilder, StartError};
use tracing::info;

use crate::exec::profile::ProfileOptions;
use crate::exec::settings::MemberOptions;
use crate::failure::Failure;
use crate::target::{Access, Target};

/// The inode number that Linux reserves for the host's PID namespace.
const HOST_PID_NAMESPACE: u64 = 0xEFFF_FFFC;

/// How often to check whether a quarantine is what delays the join.
const QUARANTINE_CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// What a member runs.
#[derive(PartialEq, Eq)]
pub(crate) enum Role {
    /// One program with this name, for as long as the member is needed, under these leases.
    Program(String, ProfileOptions, EarlyStop),
    /// One program, once, without joining the group.
    Lock,
    /// The jobs of a crontab. Signals aren't forwarded to them.
    Cron,
}

pub(super) async fn join(
    target: &Target,
    options: &MemberOptions,
    role: &Role,
) -> anyhow::Result<(Node, Backend)> {
    let mut backend = target.connect(Access::Own).await?;
    let max_ttl = backend.locks.as_ref().map_or(MAX_TTL, |it| it.ttl_limit());
    check_ttl(options.ttl, max_ttl)?;
    let (command, program) = match role {
        Role::Program(program, ..) => ("exec", program.as_str()),
        Role::Cron => ("cron", "cron"),
        Role::Lock => {
            // Locks are often taken in a loop, and each join leaves a record for an hour. Drop the
            // bus too, or the node would send heartbeats over the bus instead.
            (backend.members, backend.bus) = (None, None);
            ("exec", "lock")
        }
    };
    let member = options.member.clone();
    let member = member.map_or_else(|| default_name(false), Ok)?;
    let attempt = |member: &str, is_unique: bool| {
        let mut builder = Node::builder(target.group.as_str())
            .backend(backend.clone())
            .member(member.to_owned())
            .metadata("program", program)
            .metadata(
                "version",
                format!("{command} {}", env!("CARGO_PKG_VERSION")),
            )
            .keep_history()
            .drain_on_request()
            .ttl(options.ttl)
            .drain_timeout(options.stop_timeout());
        if is_unique {
            builder = unique_name(builder, member);
        }
        let mut leases = EarlyStop::Leases;
        if let Role::Program(_, profile, held) = role {
            builder = profile.apply(builder);
            leases = *held;
        }
        start(stop_early(builder, leases), max_ttl)
    };
    let node = tokio::select! {
        biased;
        node = Box::pin(target.retry(|| attempt(&member, false))) => node?,
        () = until_fleet_is_quarantined(target, &backend), if options.member.is_none() => {
            let member = default_name(true)?;
            Box::pin(target.retry(|| attempt(&member, true))).await?
        }
    };
    Ok((node, backend))
}

fn check_ttl(ttl: Duration, max_ttl: Duration) -> anyhow::Result<()> {
    let hint = if ttl > max_ttl {
        let seconds = ttl.as_secs() + u64::from(ttl.subsec_nanos() > 0);
        format!(
            "; to raise the limit, upgrade every process, set `max_ttl_seconds={seconds}` in every \
             store URL, and then run `coordinator store max-ttl {seconds}s`"
        )
    } else {
        String::new()
    };
    ensure!(
        (MIN_TTL..=max_ttl).contains(&ttl),
        "--ttl must be between {MIN_TTL:?} and {max_ttl:?}{hint}"
    );
    Ok(())
}

/// Waits until the store is quarantined and the group has members, one of which may hand its lease
/// to us (I9). `HOST-PID` can recur, so that name would have to wait for the quarantine to end (K1).
async fn until_fleet_is_quarantined(target: &Target, backend: &Backend) {
    let (Some(locks), Some(members)) = (&backend.locks, &backend.members) else {
        return std::future::pending().await;
    };
    let group = target.group.as_str().into();
    loop {
        tokio::time::sleep(QUARANTINE_CHECK_INTERVAL).await;
        // Ignore errors, because the attempt to join reports them.
        let status = locks.store_status().await;
        if status.is_ok_and(|it| it.quarantine.is_some())
            && (members.snapshot(&group).await).is_ok_and(|it| !it.members.is_empty())
        {
            return;
        }
    }
}

/// Returns `HOST-PID`, with a random part if the name must be unique. Containers can share both the
/// host name and the PID, so their names always get one.
fn default_name(is_unique: bool) -> nix::Result<String> {
    let (host, pid) = (nix::unistd::gethostname()?, process::id());
    let namespace = fs::metadata("/proc/self/ns/pid");
    if is_unique || pid == 1 || namespace.is_ok_and(|it| it.ino() != HOST_PID_NAMESPACE) {
        let random = RandomState::new().hash_one(pid) & 0xFF_FFFF;
        return Ok(format!("{}-{random:06x}-{pid}", host.display()));
    }
    Ok(format!("{}-{pid}", host.display()))
}

async fn start(builder: NodeBuilder, max_ttl: Duration) -> anyhow::Result<Node> {
    let mut start = pin!(builder.start());
    let started = tokio::time::timeout(Duration::from_secs(3), &mut start).await;
    let started = if let Ok(started) = started {
        started
    } else {
        info!(
            "waiting to join the group; this can take up to {max_ttl:?} if the store is new \
             or has restarted, or if the member name is in use"
        );
        start.await
    };
    match started {
        Err(error @ StartError::Unavailable { .. }) => Err(error).context(Failure::NoStore),
        started => Ok(started?),
    }
}
