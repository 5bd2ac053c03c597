//! The public membership API.

use std::collections::BTreeMap;
use std::sync::Arc;

use coordinator_core::{MAX_METADATA_BYTES, Member};

use super::roster::Roster;
use super::{Membership, MembershipRequest};
use crate::runtime::watch;

/// The metadata exceeds the size limit of the store or bus.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("metadata is {given} bytes; the limit is {most}")]
#[non_exhaustive]
pub struct BadMetadata {
    /// The total size of all keys and values, in bytes.
    pub given: usize,
    /// The limit: [`MAX_METADATA_BYTES`], or less if the metadata is sent over a bus.
    pub most: usize,
}

/// Checks the metadata against the store's size limit.
pub(crate) fn check_metadata(metadata: &BTreeMap<String, String>) -> Result<(), BadMetadata> {
    let given = metadata_size(metadata);
    if given > MAX_METADATA_BYTES {
        return Err(BadMetadata { given, most: MAX_METADATA_BYTES });
    }
    Ok(())
}

/// Returns the total size of all keys and values, in bytes.
pub(super) fn metadata_size(metadata: &BTreeMap<String, String>) -> usize {
    metadata.iter().map(|(key, value)| key.len() + value.len()).sum()
}

/// Where a node gets its member list from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize), serde(rename_all = "snake_case"))]
pub enum MemberSource {
    /// The backend's `members` store. All members share one list, and the store's clock determines
    /// expiry.
    Store,
    /// Heartbeats on the backend's `bus`, used when there is no `members` store.
    ///
    /// Each member detects failures independently, so **members may disagree** briefly after each
    /// change and throughout a partition. Use this list for discovery, never for mutual exclusion.
    // See G6.
    Bus,
    /// The backend has neither a membership store nor a bus. The member list is always empty, and
    /// doesn't include this node.
    Nothing,
}

/// The group's live members, including this node. Cheap to clone.
///
/// This handle shows the latest known state, and keeps its final state after shutdown. A member
/// that crashes undetected stays listed until its TTL expires. Use [`Members::source`] to check
/// whether the list comes from a store or the bus.
///
/// In a group of more than 30 members, a node only starts to check for expired members when you
/// first ask for this handle. The list may include them until the store has responded.
///
/// # Bus-only membership
/// Without a store, members' views may differ. If a node stops receiving both its own heartbeats
/// and those of its peers, it assumes that the problem is on its side. It keeps its last member
/// list, and [`Health`](crate::Health) reports the node as isolated.
///
/// A member's `incarnation` counts the joins seen by *this* node, so it isn't comparable across
/// nodes. Its `report` is always empty. Each member broadcasts its metadata with every heartbeat,
/// three times per TTL, so a group of N members generates N² deliveries per heartbeat interval.
///
/// # Example
/// ```
/// use coordinator_node::Node;
///
/// async fn follow(node: &Node) {
///     let mut members = node.members();
///     while members.changed().await {
///         for member in members.current() {
///             println!("{} is at {:?}", member.id, member.profile.metadata.get("http"));
///         }
///     }
/// }
/// ```
#[derive(Clone)]
pub struct Members {
    membership: Arc<Membership>,
    roster: watch::Receiver<Roster>,
}

impl Members {
    pub(crate) fn new(membership: &Arc<Membership>) -> Self {
        let mut members = Self::from_now(membership);
        // Make the first call to `changed` return immediately.
        members.roster.mark_changed();
        members
    }

    /// Returns a handle that only reports later changes.
    pub(crate) fn from_now(membership: &Arc<Membership>) -> Self {
        membership.request(MembershipRequest::Watch);
        Self { membership: membership.clone(), roster: membership.roster.subscribe() }
    }

    /// Returns where the member list comes from.
    pub fn source(&self) -> MemberSource {
        self.membership.source()
    }

    /// Returns the live members, sorted by ID. The list is empty if the backend provides neither
    /// `members` nor `bus`.
    pub fn current(&self) -> Vec<Member> {
        self.roster.borrow().members().to_vec()
    }

    /// Waits for the members or their profiles to change, unless they have already changed since
    /// the last call on this handle. The first call returns immediately. Returns `false` once the
    /// node or its runtime has shut down. Cancel safe.
    pub async fn changed(&mut self) -> bool {
        let can_change = self.source() != MemberSource::Nothing;
        let context = &self.membership.context;
        tokio::select! {
            biased;
            () = context.stopping.cancelled() => false,
            () = context.runtime_ended.cancelled() => false,
            changed = self.roster.changed(), if can_change => changed.is_ok(),
        }
    }

    /// Replaces this node's metadata. Other members see the change within one heartbeat interval.
    /// The update is sent in the background and retried until it succeeds.
    ///
    /// # Errors
    /// Returns [`BadMetadata`] if the keys and values total more than 16 KiB or, without a store,
    /// exceed the bus's payload limit.
    pub fn announce<K: Into<String>, V: Into<String>>(
        &self,
        metadata: impl IntoIterator<Item = (K, V)>,
    ) -> Result<(), BadMetadata> {
        let metadata =
            metadata.into_iter().map(|(key, value)| (key.into(), value.into())).collect();
        check_metadata(&metadata)?;
        self.membership.announce(metadata)
    }
}

impl std::fmt::Debug for Members {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Members")
            .field("current", &self.roster.borrow().members().len())
            .finish_non_exhaustive()
    }
}
