//! Identifies rows and stores.

use std::fmt;

use coordinator_backend_kit::StoreError;
use coordinator_core::__private::{KeyspaceKind, percent_decoded};
use coordinator_core::{Group, Key, Keyspace, MemberId, ShardId, StoreId};
use sha2::{Digest as _, Sha256};

use crate::config::is_valid_prefix;
use crate::error::StoreResult;

pub(crate) const LEASE: &str = "lease";
pub(crate) const MEMBER: &str = "member";
const ASSIGNMENT: &str = "assignment";

/// A primary key. It is a hash because names can exceed InnoDB's key size.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Id([u8; 16]);

impl Id {
    pub(crate) fn of(parts: &[&str]) -> Self {
        let mut hash = Sha256::new();
        for part in parts {
            hash.update((part.len() as u64).to_be_bytes());
            hash.update(part);
        }
        let digest = hash.finalize();
        Self(std::array::from_fn(|index| digest[index]))
    }

    pub(crate) fn from_bytes(bytes: &[u8]) -> StoreResult<Self> {
        bytes.try_into().map(Self).map_err(StoreError::rejected)
    }

    /// Formats IDs as the contents of an `IN` list.
    pub(crate) fn list(ids: impl Iterator<Item = Self>) -> String {
        ids.map(|id| id.to_string()).collect::<Vec<_>>().join(",")
    }
}

impl AsRef<[u8]> for Id {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

/// Formats the ID as a SQL literal.
impl fmt::Display for Id {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "x'{:032x}'", u128::from_be_bytes(self.0))
    }
}

/// The location of a record. Records with the same kind and scope can be listed together.
#[derive(Debug, Clone)]
pub(crate) struct Address {
    pub(crate) kind: &'static str,
    pub(crate) scope: String,
    pub(crate) name: String,
    pub(crate) id: Id,
    /// The counter that changes atomically with the record: a lease's fence, or a group's versions.
    pub(crate) counter: Option<Id>,
}

/// The rows that a shard's lease refers to.
pub(crate) struct ShardAddresses {
    pub(crate) assignment: Address,
    pub(crate) checkpoint: Address,
}

impl Address {
    pub(crate) fn new(kind: &'static str, scope: &str, name: &str) -> Self {
        let id = Id::of(&[kind, scope, name]);
        let counter = match kind {
            LEASE | ASSIGNMENT => Some(id),
            MEMBER => Some(Id::of(&[kind, scope])),
            _ => None,
        };
        Self { kind, scope: scope.to_owned(), name: name.to_owned(), id, counter }
    }

    pub(crate) fn lease(key: &Key) -> Self {
        Self::new(LEASE, "", key.as_str())
    }

    pub(crate) fn member(group: &Group, id: &MemberId) -> Self {
        Self::new(MEMBER, group.as_str(), id.as_str())
    }

    pub(crate) fn assignment(group: &Group, keyspace: &Keyspace) -> Self {
        Self::new(ASSIGNMENT, group.as_str(), keyspace.as_str())
    }

    /// Returns the address of a shard's checkpoint, or the prefix of all the keyspace's
    /// checkpoints.
    pub(crate) fn checkpoint(group: &Group, keyspace: &Keyspace, shard: Option<ShardId>) -> Self {
        let scope = Key::scoped(group, "shard", keyspace.as_str());
        let name = shard.map_or_default(|shard| shard.to_string());
        Self::new("checkpoint", scope.as_str(), &name)
    }

    /// Parses the key of a shard's lease, `group/shard/keyspace/number`, into the addresses of its
    /// assignment and its checkpoint. An item's assignment is that of its set (N3).
    pub(crate) fn of_shard_key(key: &Key) -> Option<ShardAddresses> {
        let (group, rest) = key.as_str().split_once('/')?;
        let (keyspace, shard) = rest.strip_prefix("shard/")?.rsplit_once('/')?;
        let group = Group::new(percent_decoded(group)?);
        let checkpoint = Self::checkpoint(&group, &keyspace.into(), Some(shard.parse().ok()?));
        let assignment_keyspace = match KeyspaceKind::of(keyspace) {
            KeyspaceKind::Item { set, .. } => set,
            _ => keyspace.into(),
        };
        Some(ShardAddresses {
            assignment: Self::assignment(&group, &assignment_keyspace),
            checkpoint,
        })
    }
}

pub(crate) fn store_id(store: u64, database: &str, prefix: &str) -> StoreId {
    format!("mysql:{store:x}/{database}/{prefix}").into()
}

/// Returns a store's number, and its table prefix qualified with the database.
pub(crate) fn parse_store_id(id: &StoreId) -> Option<(u64, String)> {
    let (store, rest) = id.as_str().strip_prefix("mysql:")?.split_once('/')?;
    let (database, prefix) = rest.rsplit_once('/').filter(|(_, prefix)| is_valid_prefix(prefix))?;
    let prefix = format!("`{}`.{prefix}", database.replace('`', "``"));
    Some((u64::from_str_radix(store, 16).ok()?, prefix))
}
