//! Internals for other crates in this workspace. They can change in any release.

use coordinator_core::Instance;

pub use crate::lease::shard_signals;
pub use crate::lock::{LockKeys, LockLease, LockLeaseKind};
use crate::node::Node;
pub use crate::shards::forward_shards;

/// Returns the instance that the store records in the node's leases and membership.
pub fn instance(node: &Node) -> Instance {
    node.inner.context.instance
}
