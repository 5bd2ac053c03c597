//! Best-effort store lookups that make `exec`'s messages more specific.

use std::time::Duration;

use coordinator_core::{Backend, Document, Group, Key, Layout, MemberId};
use tokio::time::timeout;

/// A slow store shouldn't delay an error message for long.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns the member that holds a lock, or `None` if the lock is free or the lookup fails.
pub(super) async fn lock_holder(backend: &Backend, group: &Group, name: &str) -> Option<MemberId> {
    let key = Key::scoped(group, "lock", name);
    let lookup = async { backend.locks.as_ref()?.holder(&key).await.ok()? };
    Some(timeout(LOOKUP_TIMEOUT, lookup).await.ok()??.owner)
}

/// Formats the "waiting for lock" message. It only mentions a holder if one is known, since the
/// wait could also be caused by an outage.
pub(super) fn waiting_for(name: &str, holder: Option<MemberId>) -> String {
    match holder {
        Some(holder) => format!("waiting for lock `{name}`, held by {holder}"),
        None => format!("waiting for lock `{name}`"),
    }
}

/// Describes any conflict between a stored keyspace and the flags. `count` is `None` for `--dense`.
pub(super) async fn layout_conflict(
    backend: &Backend,
    group: &Group,
    name: &str,
    count: Option<u16>,
) -> Option<String> {
    let keyspace = name.into();
    let lookup = backend.assignments.as_ref()?.load(group, &keyspace);
    let Ok(Ok(Some(stored))) = timeout(LOOKUP_TIMEOUT, lookup).await else {
        return None;
    };
    let document = Document::decode(stored.epoch, &stored.document).ok()?;
    let conflict = match (document.layout, count) {
        (Layout::Fixed { shards }, Some(count)) if shards != count => {
            let noun = if shards == 1 { "shard" } else { "shards" };
            format!("has {shards} {noun}, but --count is {count}; use {shards} or a new keyspace")
        }
        (Layout::Fixed { shards }, None) => {
            format!("has a fixed shard count; use --shards with --count {shards}, not --dense")
        }
        (Layout::Dense, Some(_)) => "is dense; use --dense, not --shards".into(),
        _ => return None,
    };
    Some(format!("keyspace `{name}` {conflict}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unknown_holder_is_not_blamed_for_a_wait() {
        assert_eq!(waiting_for("n", None), "waiting for lock `n`");
    }
}
