//! Internals for other crates in this workspace. They can change in any release.

use coordinator_core::Instance;

pub use crate::lease::shard_signals;
pub use crate::lock::{LockKeys, LockLease, LockLeaseKind};
use crate::node::Node;
use crate::node::builder::NodeBuilder;
pub use crate::runtime::context::EarlyStop;
pub use crate::shards::forward_shards;

/// Tells the node that its caller begins to stop work at 70% of the TTL.
pub fn stop_early(mut builder: NodeBuilder, leases: EarlyStop) -> NodeBuilder {
    builder.early_stop = Some(leases);
    builder
}

/// Sets a member name that no other process has ever used. Unlike a static name, it can join during
/// a quarantine (K1).
pub fn unique_name(builder: NodeBuilder, name: &str) -> NodeBuilder {
    let mut builder = builder.member(name.to_owned());
    builder.has_unique_name = true;
    builder
}

/// Returns the instance that the store records in the node's leases and membership.
pub fn instance(node: &Node) -> Instance {
    node.inner.context.instance
}
