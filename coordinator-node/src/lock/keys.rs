//! How locks and semaphores are stored as leases. This is a stored format.
//!
//! | Key, after `group/` | Held by |
//! |---|---|
//! | `lock/NAME` | The holder of a lock |
//! | `semaphore/NAME/SLOT` | The holder of a permit |
//! | `semaphore-gate/NAME` | The first waiter |
//! | `read-lock/NAME/SLOT` | A reader, or briefly a writer that is checking for readers |
//! | `rw-lock/NAME` | A waiting or running writer, or briefly an arriving reader |
//! | `write-lock/NAME` | A running writer |
//! | `semaphore-queue/NAME/SLOT`, `rw-lock-queue/NAME/SLOT` | A waiter, if the store isn't FIFO |

use coordinator_core::{Key, MAX_NAME_BYTES, MemberId};

pub(super) const LOCK: &str = "lock";
pub(super) const PERMIT: &str = "semaphore";
pub(super) const SEMAPHORE_GATE: &str = "semaphore-gate";
pub(super) const SEMAPHORE_QUEUE: &str = "semaphore-queue";
pub(super) const READER: &str = "read-lock";
pub(super) const WRITER: &str = "write-lock";
pub(super) const RW_GATE: &str = "rw-lock";
pub(super) const RW_QUEUE: &str = "rw-lock-queue";

/// A suffix on a lease's owner, as in `web-1 (limit 3)`. The owner is the only free-form value that
/// every backend stores atomically with a grant.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum OwnerTag {
    Limit(u16),
    /// A limit that other processes needn't share. Version 0.1.2 doesn't recognize this tag, so it
    /// doesn't reject it either (Q2).
    OwnLimit(u16),
    Reader,
    Writer,
}

impl OwnerTag {
    /// Appends the tag, truncating the member's name if the result would be too long.
    pub(super) fn append_to(self, member: &MemberId) -> MemberId {
        let suffix = match self {
            Self::Limit(limit) => &format!(" (limit {limit})"),
            Self::OwnLimit(limit) => &format!(" (own limit {limit})"),
            Self::Reader => " (reader)",
            Self::Writer => " (writer)",
        };
        let member = member.as_str();
        let end = member.floor_char_boundary(MAX_NAME_BYTES - suffix.len());
        format!("{}{suffix}", &member[..end]).into()
    }

    /// Splits an owner into the member's name and the tag.
    pub(super) fn split(owner: &MemberId) -> Option<(&str, Self)> {
        let (member, tag) = owner.as_str().strip_suffix(')')?.rsplit_once(" (")?;
        let tag = match tag {
            "reader" => Self::Reader,
            "writer" => Self::Writer,
            _ => match tag.rsplit_once(' ')? {
                ("limit", limit) => Self::Limit(limit.parse().ok()?),
                ("own limit", limit) => Self::OwnLimit(limit.parse().ok()?),
                _ => return None,
            },
        };
        Some((member, tag))
    }
}

/// Splits the slot number off the end of a key.
pub(super) fn split_slot(key: &str) -> Option<(&str, u16)> {
    let (name, slot) = key.rsplit_once('/')?;
    Some((name, slot.parse().ok()?))
}

/// Lists the keys that a handle may hold, including while it waits.
pub trait LockKeys {
    /// Returns the keys.
    fn keys(&self) -> Vec<Key>;
}

/// A held lease that belongs to a lock or semaphore.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LockLease {
    /// The name of the lock or semaphore.
    pub name: String,
    /// The member that holds the lease.
    pub member: MemberId,
    /// What the lease represents.
    pub kind: LockLeaseKind,
}

/// What a [`LockLease`] represents.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LockLeaseKind {
    /// An exclusive lock.
    Lock,
    /// A semaphore's permit.
    Permit {
        /// The permit's number, starting at 0.
        slot: u16,
        /// The holder's limit.
        limit: u16,
    },
    /// A read lock.
    Reader,
    /// A write lock.
    Writer,
    /// A lease that only orders or admits holders.
    Internal,
}

impl LockLease {
    /// Parses a lease's key and stored owner. Returns `None` for other leases, such as elections.
    pub fn parse(key: &Key, owner: &MemberId) -> Option<Self> {
        let (_group, unscoped) = key.as_str().split_once('/')?;
        let (kind, rest) = unscoped.split_once('/')?;
        let lease = |name: &str, member: &str, kind| {
            Some(Self { name: name.to_owned(), member: member.into(), kind })
        };
        if kind == LOCK {
            return lease(rest, owner.as_str(), LockLeaseKind::Lock);
        }
        let (member, tag) = OwnerTag::split(owner)?;
        let (name, kind) = match (kind, tag) {
            (PERMIT, OwnerTag::Limit(limit) | OwnerTag::OwnLimit(limit)) => {
                let (name, slot) = split_slot(rest)?;
                (name, LockLeaseKind::Permit { slot, limit })
            }
            (READER, OwnerTag::Reader) => {
                let (name, _) = split_slot(rest)?;
                (name, LockLeaseKind::Reader)
            }
            (WRITER, _) => (rest, LockLeaseKind::Writer),
            (READER | SEMAPHORE_QUEUE | RW_QUEUE, _) => {
                let (name, _) = split_slot(rest)?;
                (name, LockLeaseKind::Internal)
            }
            (SEMAPHORE_GATE | RW_GATE, _) => (rest, LockLeaseKind::Internal),
            _ => return None,
        };
        lease(name, member, kind)
    }
}
