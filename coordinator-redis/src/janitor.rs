//! Deletes obsolete leases, members, groups and assignments (K3). The scripts decide what is
//! obsolete.
//!
//! Every process runs a janitor. In each interval, a hash tag is cleaned up by the first janitor
//! that claims it. An epoch or incarnation can be deleted once its timestamp is seven days old,
//! because the next one is derived from the server clock and will be higher anyway (K1).
//! Checkpoints are user data and are never deleted.
//!
//! Unused leases are deleted after just two minutes, because applications may use millions of lock
//! names. To keep up, each process also sweeps the leases in its own groups more frequently.

use std::sync::Weak;
use std::time::Duration;

use bytes::Bytes;
use coordinator_backend_kit::StoreError;
use rand::RngExt as _;
use tokio::time::sleep;

use crate::assignments::assignment_key;
use crate::checkpoints::checkpoints_key;
use crate::connections::Connections;
use crate::leases;
use crate::members::member_keys;
use crate::names::Tag;
use crate::reply::{flag, part};
use crate::script::{Script, script};
use crate::verdict::Verdict;

/// Limits for the cleanup interval.
const MIN_INTERVAL: Duration = Duration::from_millis(100);
const MAX_INTERVAL: Duration = Duration::from_hours(30 * 24);
/// Maximum interval between lease sweeps.
const SWEEP_INTERVAL: Duration = Duration::from_secs(30);

static CLAIM_DUE_TAGS: Script = script!(Unchecked, "tags_claim_due");
static TAG_SWEEP: Script = script!(ChecksIdentity, "tag_sweep");
static MEMBER_SWEEP: Script = script!(ChecksIdentity, "member_sweep");
static ASSIGNMENT_SWEEP: Script = script!(ChecksIdentity, "assignment_sweep");

/// Deletes unused leases in the active tags until the backend is dropped.
pub(crate) async fn sweep_leases(connections: Weak<Connections>, interval: Duration) {
    let interval = interval.clamp(MIN_INTERVAL, SWEEP_INTERVAL);
    loop {
        let delay = interval.mul_f64(rand::random_range(0.5..1.0));
        sleep(delay).await;
        let Some(connections) = connections.upgrade() else {
            return;
        };
        for tag in connections.active_tags.recent() {
            if let Err(error) = leases::sweep(&connections, &tag).await {
                tracing::debug!(?error, %tag, "cannot delete unused leases");
            }
        }
    }
}

/// Runs periodic cleanup until the backend is dropped.
pub(crate) async fn run(connections: Weak<Connections>, interval: Duration) {
    if connections.upgrade().is_none_or(|connections| connections.config.is_read_only) {
        return;
    }
    let interval = interval.clamp(MIN_INTERVAL, MAX_INTERVAL);
    loop {
        // Jitter spreads the work across processes, and lets cleanup happen even if no process runs
        // for a full interval.
        let delay = interval.mul_f64(rand::rng().random::<f64>());
        sleep(delay).await;
        let Some(connections) = connections.upgrade() else {
            return;
        };
        if let Err(error) = clean_due_tags(&connections, interval).await {
            tracing::debug!(?error, "cleanup failed");
        }
    }
}

/// Cleans all tags that were not cleaned within the interval.
async fn clean_due_tags(connections: &Connections, interval: Duration) -> Result<(), StoreError> {
    let own_tag = connections.names.own_tag();
    let keys = [connections.names.tags_key()];
    loop {
        let args = vec![interval.as_millis().to_string().into()];
        let reply = connections.run(&CLAIM_DUE_TAGS, &own_tag, &keys, args).await?;
        let due_tags = reply.list()?;
        if due_tags.is_empty() {
            return Ok(());
        }
        for tag in due_tags {
            let tag = Tag::parse(tag.text()?);
            let is_empty = clean(connections, &tag).await?;
            if is_empty {
                connections.forget_tag(&tag).await?;
            }
        }
    }
}

/// Cleans one tag and returns whether it is now empty.
async fn clean(connections: &Connections, tag: &Tag) -> Result<bool, StoreError> {
    let keys = member_keys(tag);
    let reply = connections.run(&MEMBER_SWEEP, tag, &keys, vec![tag.channel()]).await?;
    let (verdict, parts) = Verdict::parse(&reply)?;
    if verdict == Verdict::Idle {
        for keyspace in part(parts, 0)?.list()? {
            clean_keyspace(connections, tag, keyspace.text()?).await?;
        }
    }
    leases::sweep(connections, tag).await?;

    let must_be_gone: Vec<Bytes> = keys.into_iter().chain([leases::index_key(tag)]).collect();
    // Never delete the namespace's identity, which holds the store name.
    let may_delete_identity =
        connections.has_identity_per_tag() && *tag != connections.names.own_tag();
    let args = vec![flag(may_delete_identity)];
    let reply = connections.run(&TAG_SWEEP, tag, &must_be_gone, args).await?;
    let (verdict, _) = Verdict::parse(&reply)?;
    Ok(verdict == Verdict::Deleted)
}

async fn clean_keyspace(
    connections: &Connections,
    tag: &Tag,
    keyspace: &str,
) -> Result<(), StoreError> {
    let keyspace_keys = [assignment_key(tag, keyspace), checkpoints_key(tag, keyspace)];
    let keys: Vec<Bytes> = member_keys(tag).into_iter().chain(keyspace_keys).collect();
    let args = vec![keyspace.to_owned().into()];
    connections.run(&ASSIGNMENT_SWEEP, tag, &keys, args).await?;
    Ok(())
}
