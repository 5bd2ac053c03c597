//! Reads and changes the namespace's settings and quarantine (I4, I10).
//!
//! In a cluster, each group has its own copy of both (see [`crate::identity`]).

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use coordinator_backend_kit::StoreError;
use coordinator_core::{QuarantineCause, QuarantineStatus, StoreChange, StoreStatus};
use futures_util::future::try_join_all;

use crate::client::{StoreClient, words};
use crate::connections::Connections;
use crate::identity::{IdentityCheck, MaxTtlStatus};
use crate::names::Tag;
use crate::reply::{ScriptReply, part};
use crate::scan::scan_keys;
use crate::script::{Script, script};
use crate::verdict::Verdict;

static CHECK: Script = script!(ChecksIdentity, "store_status").reads();
static PREVIEW: Script = script!(DryRun, "store_status");
static CHANGE: Script = script!(ChecksIdentity, "store_change");

/// The index of the last group whose quarantine a cluster's status includes.
const LAST_GROUP: &str = "999";

/// Checks one identity, and starts or lengthens its quarantine if data was lost.
pub(crate) async fn check(
    connections: &Connections,
    key: Bytes,
) -> Result<StoreStatus, StoreError> {
    let reply =
        connections.identity_check.eval(&connections.client, &CHECK, vec![key], Vec::new()).await?;
    parse(&reply)
}

/// The result of a dry run of [`check`].
pub(crate) struct Preview {
    pub(crate) status: StoreStatus,
    /// Whether the quarantine has yet to start.
    pub(crate) is_pending: bool,
}

/// Returns what [`check`] would return, without writing anything.
pub(crate) async fn preview(
    client: &StoreClient,
    identity: &IdentityCheck,
    tag: &Tag,
    status: MaxTtlStatus,
) -> Result<Preview, StoreError> {
    let args = identity.args(&tag.identity(), status).into();
    let reply = client.eval(&PREVIEW, vec![tag.identity()], args).await?;
    Ok(Preview { status: parse(&reply)?, is_pending: part(reply.value.list()?, 2)?.number()? == 1 })
}

fn parse(reply: &ScriptReply) -> Result<StoreStatus, StoreError> {
    let parts = reply.value.list()?;
    let time_left = Duration::from_millis(part(parts, 0)?.number()?);
    let cause = QuarantineCause::from_name(part(parts, 1)?.text()?);
    let mut status = StoreStatus::new(reply.max_ttl);
    status.lossless = reply.is_lossless;
    status.quarantine = (!time_left.is_zero()).then(|| QuarantineStatus::new(cause, time_left));
    Ok(status)
}

/// Returns the namespace's status. For a cluster, this includes the longest running quarantine of
/// any group, and the promise if any group has it.
pub(crate) async fn read(connections: &Connections) -> Result<StoreStatus, StoreError> {
    let mut status = check(connections, connections.names.own_tag().identity()).await?;
    if !connections.has_identity_per_tag() {
        return Ok(status);
    }

    let client = &connections.client;
    let identity = &connections.identity_check;
    let mut command = words(&["ZRANGE", "0", LAST_GROUP]);
    command.insert(1, connections.names.tags_key());
    let reply = client.command(command).await?;
    let tags: Vec<_> = reply.texts()?.into_iter().map(Tag::parse).collect();
    let previews = tags.iter().map(|tag| preview(client, identity, tag, identity.max_ttl_status()));
    for Preview { status: group, is_pending } in try_join_all(previews).await? {
        let time_left = |status: &StoreStatus| {
            status.quarantine.as_ref().map(|quarantine| quarantine.ends_within)
        };
        status.lossless |= group.lossless;
        if !is_pending && time_left(&group) > time_left(&status) {
            status.quarantine = group.quarantine;
        }
    }
    Ok(status)
}

/// Applies a change to every identity in the namespace.
pub(crate) async fn change(
    connections: &Connections,
    change: StoreChange,
) -> Result<(), StoreError> {
    let args = arguments(change, connections.identity_check.configured_max_ttl())?;
    let own_tag = connections.names.own_tag();
    let mut groups = tags_with_identity(connections).await?;
    groups.remove(&own_tag);
    apply(connections, &own_tag, args.clone()).await?;
    for tag in groups {
        // If this fails, part of the change has already taken effect.
        apply(connections, &tag, args.clone()).await.map_err(StoreError::indeterminate)?;
    }
    Ok(())
}

fn arguments(change: StoreChange, configured: Duration) -> Result<Vec<Bytes>, StoreError> {
    Ok(match change {
        StoreChange::RaiseMaxTtl(wanted) if wanted > Duration::from_hours(24) => {
            return Err(StoreError::rejected("max_ttl is limited to 24h"));
        }
        StoreChange::RaiseMaxTtl(wanted) if wanted > configured => {
            return Err(StoreError::rejected(format!(
                "this process has a max_ttl of {configured:?}; first set `max_ttl_seconds={}` in \
                 every URL, including this one",
                wanted.as_millis().div_ceil(1_000)
            )));
        }
        StoreChange::RaiseMaxTtl(wanted) => words(&["max_ttl", &wanted.as_millis().to_string()]),
        StoreChange::Lossless(is_on) => words(&["lossless", if is_on { "1" } else { "0" }]),
        StoreChange::Restored => words(&["restored", ""]),
        _ => {
            return Err(StoreError::rejected("the Redis backend doesn't support this change"));
        }
    })
}

async fn apply(connections: &Connections, tag: &Tag, args: Vec<Bytes>) -> Result<(), StoreError> {
    let reply = connections
        .identity_check
        .eval(&connections.client, &CHANGE, vec![tag.identity()], args)
        .await?;
    match Verdict::parse(&reply.value)? {
        (Verdict::Stored, _) => Ok(()),
        (Verdict::Conflict, parts) => Err(StoreError::rejected(format!(
            "`max_ttl` is already {:?}, and can't be lowered on a live store",
            Duration::from_millis(part(parts, 0)?.number()?)
        ))),
        (other, _) => Err(other.unexpected()),
    }
}

/// Finds the hash tags that have an identity in a cluster. The janitor's index isn't reliable
/// enough for this, because it is on a different node and may have been lost or restored.
async fn tags_with_identity(connections: &Connections) -> Result<BTreeSet<Tag>, StoreError> {
    let keys = scan_keys(connections, &connections.names.identity_pattern()).await?;
    Ok(keys.iter().filter_map(|key| Tag::of_identity(key)).collect())
}
