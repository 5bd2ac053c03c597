//! Removes obsolete data of leases, members, groups and keyspaces (K3). The scripts decide what is
//! obsolete.
//!
//! Every process runs a janitor; each hash tag is cleaned once per interval, by the first that gets
//! there. A number may be forgotten once it is more than seven days behind the store's clock: the
//! next one comes from the clock and is higher in any case (K1). Checkpoints are the user's data
//! and stay.
//!
//! Leases go after two minutes, because applications may use millions of lock names. Each process
//! also sweeps the leases of the groups that it uses, more often than the janitor runs.

use std::sync::Weak;
use std::time::Duration;

use bytes::Bytes;
use coordinator_backend_kit::StoreError;
use rand::RngExt as _;
use tokio::time::sleep;

use crate::assignments::assignment_key;
use crate::checkpoints::checkpoints_key;
use crate::connections::Connections;
use crate::locks;
use crate::members::{MEMBER_COMMON, member_keys};
use crate::names::Tag;
use crate::reply::{part, verdict};
use crate::script::{Script, script};

/// Bounds of the interval between two cleanups.
const MIN_INTERVAL: Duration = Duration::from_millis(100);
const MAX_INTERVAL: Duration = Duration::from_hours(30 * 24);
/// The longest interval between two sweeps of a group's leases.
const SWEEP_INTERVAL: Duration = Duration::from_secs(30);

static TAGS_DUE: Script = script!(without_identity_check, [], "tags_due");
static TAG_SWEEP: Script = script!(with_identity_check, [], "tag_sweep");
static MEMBER_SWEEP: Script = script!(with_identity_check, [MEMBER_COMMON], "member_sweep");
static ASSIGNMENT_SWEEP: Script = script!(with_identity_check, [MEMBER_COMMON], "assignment_sweep");

/// Deletes unused leases in the active tags until the backend is dropped.
pub(crate) async fn sweep_leases(connections: Weak<Connections>, interval: Duration) {
    let interval = interval.clamp(MIN_INTERVAL, SWEEP_INTERVAL);
    loop {
        let pause = interval.mul_f64(rand::random_range(0.5..1.0));
        sleep(pause).await;
        let Some(connections) = connections.upgrade() else {
            return;
        };
        for tag in connections.active_tags.recent() {
            if let Err(error) = locks::sweep(&connections, &tag).await {
                tracing::debug!(?error, %tag, "cannot delete unused leases");
            }
        }
    }
}

/// Cleans until the backend is dropped.
pub(crate) async fn run(connections: Weak<Connections>, interval: Duration) {
    let interval = interval.clamp(MIN_INTERVAL, MAX_INTERVAL);
    loop {
        // A random pause spreads the work over the processes. It also lets some of them get to it
        // where none lives for a whole interval.
        let pause = interval.mul_f64(rand::rng().random::<f64>());
        sleep(pause).await;
        let Some(connections) = connections.upgrade() else {
            return;
        };
        if let Err(error) = clean_due_tags(&connections, interval).await {
            tracing::debug!(?error, "cannot clean up");
        }
    }
}

/// Cleans all tags that were not cleaned within the interval.
async fn clean_due_tags(connections: &Connections, interval: Duration) -> Result<(), StoreError> {
    let (own, index) = (connections.names.own_tag(), connections.names.tags_key());
    loop {
        let args = vec![interval.as_millis().to_string().into()];
        let due = connections
            .run(&TAGS_DUE, &own, std::slice::from_ref(&index), args)
            .await?;
        let due = due.list()?;
        if due.is_empty() {
            return Ok(());
        }
        for tag in due {
            let tag = Tag::parse(tag.text()?);
            if clean(connections, &tag).await? {
                connections.forget_tag(&tag).await?;
            }
        }
    }
}

/// Cleans one tag. Returns whether nothing is left of it.
async fn clean(connections: &Connections, tag: &Tag) -> Result<bool, StoreError> {
    let keys = member_keys(tag);
    let answer = connections
        .run(&MEMBER_SWEEP, tag, &keys, vec![tag.channel()])
        .await?;
    let (said, parts) = verdict(&answer)?;
    if said == "idle" {
        for keyspace in part(parts, 0)?.list()? {
            clean_keyspace(connections, tag, keyspace.text()?).await?;
        }
    }
    locks::sweep(connections, tag).await?;
    let must_be_gone: Vec<Bytes> = keys.into_iter().chain([locks::index_key(tag)]).collect();
    // The namespace's own tag holds the store's name in its identity, which must stay.
    let is_own = connections.has_identity_per_tag() && *tag != connections.names.own_tag();
    let args = vec![if is_own { "1" } else { "0" }.into()];
    let answer = connections
        .run(&TAG_SWEEP, tag, &must_be_gone, args)
        .await?;
    Ok(answer.text()? == "forgotten")
}

async fn clean_keyspace(
    connections: &Connections,
    tag: &Tag,
    keyspace: &str,
) -> Result<(), StoreError> {
    let own = [
        assignment_key(tag, keyspace),
        checkpoints_key(tag, keyspace),
    ];
    let keys: Vec<Bytes> = member_keys(tag).into_iter().chain(own).collect();
    let args = vec![keyspace.to_owned().into()];
    connections.run(&ASSIGNMENT_SWEEP, tag, &keys, args).await?;
    Ok(())
}
