//! A process that releases the member's leases and ends its membership if the supervisor is killed.
//!
//! There is one releaser per supervisor, because a member can run several programs, or hold a lease
//! without running any. It sleeps until its pipe closes, and only then starts a runtime and
//! connects to the store. If anything fails, the leases expire as usual.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, PipeWriter, Write as _};
use std::os::fd::AsFd as _;
use std::process::ExitCode;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anyhow::{Context as _, anyhow};
use coordinator_core::{Backend, Group, Instance, Key};
use coordinator_node::Node;
use nix::sys::signal::{SigSet, Signal, killpg};
use nix::unistd::Pid;
use serde::{Deserialize, Serialize};
use tokio::runtime::{Builder, Handle};
use tokio::time::{sleep, timeout};
use tracing::warn;

use super::children::Child;
use super::ledger::{Entries, Ledger, Slot};
use super::processes::{group_exists, zombie_groups};
use super::tree::{Mark, kill_marked};
use super::{launcher, release};
use crate::failure;
use crate::target::{Access, Target};

/// The releaser's process name, chosen so that `pkill coordinator` doesn't match it.
pub(super) const NAME: &str = "lease-releaser";

const MIN_POLL_INTERVAL: Duration = Duration::from_millis(1);
const MAX_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Identifies the member. It is sent through the pipe because the URL may contain a password.
#[derive(Serialize, Deserialize)]
struct Identity {
    url: String,
    group: String,
    instance: [u8; 16],
    has_joined: bool,
    ttl: Duration,
}

/// The supervisor's handle to the releaser. Dropping the last clone kills the releaser.
#[derive(Clone)]
pub(super) struct Releaser(Arc<Mutex<Option<Running>>>);

struct Running {
    // Drop order matters: the releaser must be killed before the pipe closes (W9).
    _process: Child,
    pipe: PipeWriter,
    ledger: Ledger,
}

impl Releaser {
    pub(super) fn start() -> Self {
        let spawn = || {
            let ((reader, pipe), ledger) = (io::pipe()?, Ledger::create()?);
            let mut command = launcher::helper(NAME);
            command.stdin(reader).stdout(ledger.share()?);
            Ok(Running {
                _process: Child::spawn(&mut command)?,
                pipe,
                ledger,
            })
        };
        Self(Arc::new(Mutex::new(
            spawn().inspect_err(warn_disabled).ok(),
        )))
    }

    /// Tells the releaser which member to act for. Until then, it does nothing.
    pub(super) fn arm(&self, url: String, node: &Node, backend: &Backend, ttl: Duration) {
        let identity = Identity {
            url,
            group: node.group().as_str().into(),
            instance: coordinator_node::__private::instance(node).to_bytes(),
            has_joined: backend.members.is_some(),
            ttl,
        };
        self.update(|running| running.pipe.write_all(&serde_json::to_vec(&identity)?));
    }

    /// Records a key that the member is about to campaign for.
    pub(super) fn track_key(&self, key: Key) {
        self.update(|running| running.ledger.add_key(key));
    }

    /// Records a process group. Call this before the group runs any of the program's code (W9).
    pub(super) fn track_group(&self, group: Pid, mark: Option<Mark>) -> TrackedGroup {
        TrackedGroup {
            releaser: self.clone(),
            group,
            slot: self.update(|running| running.ledger.add_group(group, mark)),
        }
    }

    /// Returns the ledger, which the releaser empties once every program in it has exited.
    pub(super) fn ledger(&self) -> Option<File> {
        self.update(|running| running.ledger.share())
    }

    /// Kills the releaser if the update fails, since it must never act on an incomplete ledger.
    fn update<T>(&self, change: impl FnOnce(&mut Running) -> io::Result<T>) -> Option<T> {
        let mut running = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let result = change(running.as_mut()?);
        if let Err(error) = &result {
            *running = None;
            warn_disabled(error);
        }
        result.ok()
    }
}

fn warn_disabled(error: &io::Error) {
    warn!("cannot use {NAME}: {error}; if this process is killed, failover will take a full TTL");
}

/// Keeps a process group in the ledger until this is dropped and the group no longer exists.
pub(super) struct TrackedGroup {
    releaser: Releaser,
    group: Pid,
    slot: Option<Slot>,
}

impl Drop for TrackedGroup {
    fn drop(&mut self) {
        let Some(slot) = self.slot.take() else { return };
        let (releaser, group) = (self.releaser.clone(), self.group);
        let remove = move || releaser.update(|running| running.ledger.remove_group(slot));
        if !group_exists(group) {
            remove();
        } else if let Ok(runtime) = Handle::try_current() {
            // The entry can't stay forever, because the group's ID will eventually be reused.
            runtime.spawn(async move {
                while group_exists(group) {
                    sleep(MAX_POLL_INTERVAL).await;
                }
                remove();
            });
        }
    }
}

pub(super) fn main() -> anyhow::Result<ExitCode> {
    // A service manager sends SIGTERM to every process, but we must outlive the supervisor.
    SigSet::all().thread_block()?;
    #[cfg(target_os = "linux")]
    nix::sys::prctl::set_name(&std::ffi::CString::new(NAME)?)?;
    // Only EOF proves that the supervisor can't start another program. A suspended supervisor keeps
    // the pipe open (W9).
    let message = io::read_to_string(io::stdin())?;
    if message.is_empty() {
        return Ok(ExitCode::SUCCESS);
    }
    let identity: Identity = serde_json::from_str(&message)?;
    let ledger = File::from(io::stdout().as_fd().try_clone_to_owned()?);
    let runtime = Builder::new_current_thread().enable_all().build()?;
    // After one TTL, there is nothing left to release.
    let result = runtime.block_on(async {
        let released = timeout(identity.ttl, Box::pin(clean_up(&identity, ledger))).await;
        released.context("timed out waiting for the program to exit or the store to respond")?
    });
    // Don't wait for a blocking call, such as a DNS lookup.
    runtime.shutdown_background();
    result
        .map_err(|error| anyhow!(failure::message(&error)))
        .context("the supervisor was killed, and its leases are left to expire")?;
    Ok(ExitCode::SUCCESS)
}

async fn clean_up(identity: &Identity, ledger: File) -> anyhow::Result<()> {
    let entries = Entries::read(&ledger)?;
    kill_and_wait(entries.groups, &entries.marks).await;
    // This tells the watchdogs that they don't have to look for descendants.
    ledger.set_len(0).ok();
    let target = Target::new(&identity.url, &identity.group);
    let mut backend = target.connect(Access::Release).await?;
    backend.members.take_if(|_| !identity.has_joined);
    let group = Group::from(identity.group.as_str());
    let instance = Instance::from_bytes(identity.instance);
    release::everything(&backend, &group, instance, &entries.keys, identity.ttl).await
}

/// Returns once no process in any of the groups, or with any of the marks, can run again (W9).
async fn kill_and_wait(mut groups: Vec<Pid>, marks: &BTreeSet<Mark>) {
    // The watchdogs do this too, but they may have been killed along with the supervisor.
    groups.retain(|&group| {
        killpg(group, Signal::SIGKILL).ok();
        group_exists(group)
    });
    let mut interval = MIN_POLL_INTERVAL;
    while kill_marked(marks) || !groups.is_empty() {
        sleep(interval).await;
        interval = (interval * 2).min(MAX_POLL_INTERVAL);
        groups.retain(|&group| group_exists(group));
        if !groups.is_empty()
            && let Some(zombies) = zombie_groups()
        {
            groups.retain(|group| !zombies.contains(group));
        }
    }
}
