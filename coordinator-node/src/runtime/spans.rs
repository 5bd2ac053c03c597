//! The tracing spans that the application's work runs in.
//!
//! These functions aren't generic, so each span has a single call site and target.

use coordinator_core::{Keyspace, Lease, ShardId};
use tracing::{Span, info_span};

pub(crate) fn election(lease: &Lease) -> Span {
    info_span!("election", key = %lease.key, member = %lease.owner, token = lease.token.get())
}

pub(crate) fn lock(lease: &Lease) -> Span {
    info_span!("lock", key = %lease.key, member = %lease.owner, token = lease.token.get())
}

#[cfg(feature = "schedule")]
pub(crate) fn scheduled_run(name: &str, due: jiff::Timestamp, attempt: u32) -> Span {
    info_span!("schedule", schedule = %name, %due, attempt)
}

/// Shards run in their own tasks, so `parent` must be captured from the caller of `run`.
pub(crate) fn shard(
    parent: &Span,
    lease: &Lease,
    keyspace: &Keyspace,
    shard: ShardId,
    item: Option<&str>,
) -> Span {
    let member = &lease.owner;
    let token = lease.token.get();
    let _parent = parent.enter();
    let span = if let Some(item) = item {
        info_span!("item", %keyspace, %item, %member, token)
    } else {
        info_span!("shard", %keyspace, shard = shard.get(), %member, token)
    };
    // Keep the caller's span even if the subscriber filters out ours.
    span.or_current()
}

pub(crate) fn item_source(keyspace: &Keyspace) -> Span {
    info_span!("item_source", %keyspace).or_current()
}
