//! Fenced checkpoints, which say how far the work on a shard has come.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use async_trait::async_trait;

use crate::errors::{CheckpointError, UNSUPPORTED};
use crate::guarantees::Guarantees;
use crate::names::{Group, Keyspace, StoreId};
use crate::numbers::{FencingToken, ShardId};

/// The longest position, in bytes.
pub const MAX_POSITION_BYTES: usize = 64 * 1024;

/// How far the work on a shard has come. The text is opaque, and chosen by the application.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Position(Arc<str>);

impl Position {
    /// The position with this text.
    pub fn new(text: impl Into<Arc<str>>) -> Self {
        Self(text.into())
    }

    /// The text itself.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl FromStr for Position {
    type Err = std::convert::Infallible;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        Ok(Self(text.into()))
    }
}

/// A position to store, with the token that allows it.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Checkpoint {
    /// The group.
    pub group: Group,
    /// The keyspace.
    pub keyspace: Keyspace,
    /// The shard.
    pub shard: ShardId,
    /// The token of the grant under which the work was done.
    pub token: FencingToken,
    /// Rises with each save under this token, so that a delayed duplicate does not move the
    /// position back.
    pub number: u64,
    /// How far the work has come.
    pub position: Position,
}

impl Checkpoint {
    /// The first checkpoint under a token.
    pub fn new(
        group: Group,
        keyspace: Keyspace,
        shard: ShardId,
        token: FencingToken,
        position: Position,
    ) -> Self {
        Self {
            group,
            keyspace,
            shard,
            token,
            number: 1,
            position,
        }
    }

    /// The same checkpoint, as the `number`th save under its token.
    pub fn number(mut self, number: u64) -> Self {
        self.number = number;
        self
    }
}

/// The checkpoint of a shard, as an operator reads and changes it.
///
/// ```
/// # use coordinator_core::*;
/// # async fn example(store: &dyn CheckpointStore, group: &Group, orders: &Keyspace) -> Result<(), CheckpointError> {
/// for (shard, stored) in store.list(group, orders).await? {
///     let fence = FencingToken::new(stored.fence.get() + 1);
///     let cleared = StoredCheckpoint { fence, position: None };
///     let is_cleared = store.replace(group, orders, shard, &cleared).await?;
/// }
/// # Ok(()) }
/// ```
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StoredCheckpoint {
    /// The highest token that has claimed the shard.
    pub fence: FencingToken,
    /// The last saved position.
    pub position: Option<Position>,
}

/// The answer to [`CheckpointStore::load`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Load {
    /// The token has claimed the shard. This is the last saved position, if there is any.
    Loaded(Option<Position>),
    /// A higher token has claimed the shard.
    Fenced {
        /// The higher token.
        by: FencingToken,
    },
}

/// The answer to [`CheckpointStore::save`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Save {
    /// The position is stored.
    Saved,
    /// A later save under the same token is stored already. Nothing changed.
    Superseded,
    /// A higher token has claimed the shard, or no token has. Nothing changed.
    Fenced {
        /// The token that has claimed the shard. `None` if the store knows of none.
        by: Option<FencingToken>,
    },
}

/// Positions of shards, each protected by the highest token that has claimed the shard.
///
/// # Contract
/// 1. `load` claims the shard: in one atomic step it reads the position and raises the shard's
///    fence to `token` (rule C1).
/// 2. `load` or `save` with a token below the fence is `Fenced`, and changes nothing.
/// 3. A save that is numbered no higher than the last one of its token is `Superseded`, and changes
///    nothing. The same number with the same position is `Saved` again.
/// 4. `save` with a token above the fence claims the shard, as `load` does. If no token has ever
///    claimed it, `save` is `Fenced { by: None }`, so a store that lost its fences refuses the
///    former owners.
/// 5. Shards, keyspaces and groups are independent of each other.
/// 6. A position outlasts all leases and members.
/// 7. A position over [`MAX_POSITION_BYTES`] is `Rejected`.
///
/// # Fencing
/// FENCED means here: lower than the highest token that has *claimed* the shard. So call `load`
/// before the work begins.
///
/// # Ordering
/// Calls on one shard are linearizable. Nothing is promised across shards.
///
/// # Cancel safety
/// Not cancel safe: a dropped call may still take effect.
///
/// # Errors
/// An error means that there was no answer. A refusal is an answer, and is `Ok`.
#[async_trait]
pub trait CheckpointStore: Send + Sync + 'static {
    /// `async fn load(&self, group, keyspace, shard, token) -> Result<Load, CheckpointError>`
    ///
    /// Claims the shard for `token` and reads its position.
    async fn load(
        &self,
        group: &Group,
        keyspace: &Keyspace,
        shard: ShardId,
        token: FencingToken,
    ) -> Result<Load, CheckpointError>;

    /// `async fn save(&self, checkpoint: &Checkpoint) -> Result<Save, CheckpointError>`
    ///
    /// Stores a position, unless the token is no longer the highest.
    async fn save(&self, checkpoint: &Checkpoint) -> Result<Save, CheckpointError>;

    /// `async fn list(&self, group, keyspace) -> Result<BTreeMap<ShardId, StoredCheckpoint>, _>`
    ///
    /// Reads the checkpoints of a keyspace, and claims none. The default is `Rejected`.
    async fn list(
        &self,
        group: &Group,
        keyspace: &Keyspace,
    ) -> Result<BTreeMap<ShardId, StoredCheckpoint>, CheckpointError> {
        let _ = group;
        Err(CheckpointError::rejected("list", keyspace, UNSUPPORTED))
    }

    /// `async fn replace(&self, group, keyspace, shard, new) -> Result<bool, CheckpointError>`
    ///
    /// Replaces fence and position in one atomic step, if the stored fence is lower than the new
    /// one, or there is none. So all who have claimed the shard are fenced. Returns whether it did;
    /// a store may also refuse while a transaction holds the shard. The default is `Rejected`.
    async fn replace(
        &self,
        group: &Group,
        keyspace: &Keyspace,
        shard: ShardId,
        new: &StoredCheckpoint,
    ) -> Result<bool, CheckpointError> {
        let _ = (group, shard, new);
        Err(CheckpointError::rejected("replace", keyspace, UNSUPPORTED))
    }

    /// Identifies the store and its namespace.
    fn store(&self) -> StoreId;

    /// The guarantees that the store was found to give.
    fn guarantees(&self) -> Guarantees {
        Guarantees::unknown()
    }
}
