//! Changes the shard count of a stopped keyspace (O5).

use std::collections::{BTreeMap, BTreeSet};

use coordinator_backend_kit::__private::Precompiled;
use coordinator_core::__private::{resize_placeholder, resizing_from};
use coordinator_core::{
    Document, Epoch, Keyspace, Layout, Member, MemberLife, MembershipError, Position, Swapped, Work,
};

use super::checkpoints::{Edit, Overwrite, check_position};
use super::error::PlacementError;
use super::store::{Store, call};
use super::{Placement, Result};

/// Where shards start after a [resize](Placement::resize). Changing the count moves most keys to a
/// different shard, so the old positions usually no longer apply.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum StartPositions {
    /// Every shard starts without a checkpoint.
    Beginning,
    /// Every shard starts at this position. If all shards read one log, use the earliest of the old
    /// positions, which repeats some events but skips none.
    At(Position),
    /// Each shard starts at its own position. There must be one entry per new shard.
    PerShard(Vec<Option<Position>>),
    /// Each shard number keeps its position. Use this if shards stand for external partitions. If
    /// you route keys to shards, it can skip events.
    Keep,
}

impl StartPositions {
    fn check(&self, count: u16) -> Result<()> {
        match self {
            _ if count == 0 => Err(PlacementError::rejected("the shard count must be at least 1")),
            Self::Beginning | Self::Keep => Ok(()),
            Self::At(position) => check_position(position),
            Self::PerShard(positions) if positions.len() == usize::from(count) => {
                positions.iter().flatten().try_for_each(check_position)
            }
            Self::PerShard(positions) => Err(PlacementError::rejected(format!(
                "expected one start position per shard ({count}), but got {}",
                positions.len()
            ))),
        }
    }

    fn edit(&self, shard: u16, count: u16) -> Edit {
        match self {
            Self::Keep => Edit::Keep,
            Self::At(position) if shard < count => Edit::Set(position.clone()),
            Self::At(_) | Self::Beginning => Edit::Clear,
            Self::PerShard(positions) => {
                positions.get(usize::from(shard)).cloned().flatten().into()
            }
        }
    }
}

impl Placement {
    /// Changes the shard count of a stopped keyspace, and returns the old shards' positions. Pins
    /// stay with their shard numbers.
    ///
    /// Members that start during the resize fail, as do members configured with the old count
    /// afterward. If the call fails midway or is dropped, the keyspace stays unusable until you
    /// call it again. Some old positions may be gone by then, so [read them](Self::checkpoints)
    /// first if you need them.
    ///
    /// If a member is [unconfirmed](Member::unconfirmed), this waits up to one TTL to learn whether
    /// it is alive.
    ///
    /// # Errors
    /// Returns [`PlacementError::InUse`] if a live member serves the keyspace or is still listed as
    /// an owner. Item sets and dense keyspaces can't be resized.
    pub async fn resize(
        &self,
        keyspace: impl Into<Keyspace>,
        count: u16,
        start: StartPositions,
    ) -> Result<BTreeMap<Work, Option<Position>>> {
        self.resize_keyspace(&keyspace.into(), count, start).await
    }

    fn resize_keyspace<'f>(
        &'f self,
        keyspace: &'f Keyspace,
        count: u16,
        start: StartPositions,
    ) -> Precompiled<'f, Result<BTreeMap<Work, Option<Position>>>> {
        Precompiled::new(async move {
            let store = &self.store;
            start.check(count)?;
            let has_checkpoints = match start {
                StartPositions::Beginning | StartPositions::Keep => store.checkpoints().is_ok(),
                StartPositions::At(_) | StartPositions::PerShard(_) => {
                    store.checkpoints()?;
                    true
                }
            };

            let (mut placeholder, old_count) = close(store, keyspace).await?;
            let mut overwrite = Overwrite::default();
            if has_checkpoints {
                overwrite.pending = (0..count.max(old_count))
                    .map(|shard| (shard.into(), start.edit(shard, count)))
                    .collect();
            }
            let mut retries = store.retries();
            loop {
                overwrite.attempt(store, keyspace, placeholder.epoch).await?;
                if overwrite.pending.is_empty() {
                    break;
                }
                retries.wait().await?;
                placeholder.epoch =
                    replace_placeholder(store, keyspace, &placeholder, overwrite.floor).await?;
            }

            let layout = Layout::Fixed { shards: count };
            let resized = Document::new(placeholder.planner, layout, placeholder.routing)
                .stamped(placeholder.epoch);
            replace_placeholder(store, keyspace, &resized, overwrite.floor).await?;
            overwrite.previous.retain(|work, _| *work < old_count.into());
            Ok(overwrite.previous)
        })
    }
}

/// Replaces the assignment with a placeholder, provided that every owner's membership has ended.
/// Returns the placeholder and the old shard count.
async fn close(store: &Store, keyspace: &Keyspace) -> Result<(Document, u16)> {
    let mut retries = store.retries();
    loop {
        let Some(current) = store.find_document(keyspace).await? else {
            return Err(PlacementError::UnknownKeyspace { keyspace: keyspace.clone() });
        };
        let count = shard_count(keyspace, &current)?;
        let owners: BTreeSet<_> =
            current.numbered().filter_map(|(shard, _)| current.owner(shard).cloned()).collect();
        check_stopped(store, keyspace, &owners).await?;

        let placeholder = resize_placeholder(&current, count);
        let mut swap = store.replacement(keyspace, &placeholder, current.epoch)?;
        swap.ended = owners.into_iter().collect();
        match store.swap(swap).await? {
            Swapped::Stored(epoch) => return Ok((placeholder.stamped(epoch), count)),
            Swapped::Conflict { .. } | Swapped::Fenced { .. } => retries.wait().await?,
            Swapped::NotEnded(missing) => {
                // Eviction recreates a missing record, which then expires (G7).
                for (id, incarnation) in missing {
                    let evict = store.members()?.evict(store.group(), &id, incarnation);
                    call(evict, MembershipError::kind).await?;
                }
                return Err(PlacementError::unavailable(format!(
                    "the store has no record of some owners of `{keyspace}`, which may still be \
                     running; try again in {:?}",
                    store.members()?.ttl_limit()
                )));
            }
        }
    }
}

fn shard_count(keyspace: &Keyspace, document: &Document) -> Result<u16> {
    let rejected = |why| PlacementError::rejected(format!("cannot resize `{keyspace}`: {why}"));
    match document.layout {
        _ if document.is_item_set() => Err(rejected("an item set has no shard count")),
        Layout::Fixed { shards } => Ok(shards),
        Layout::Dense => resizing_from(document)
            .ok_or_else(|| rejected("a dense keyspace has one shard per member")),
    }
}

async fn check_stopped(
    store: &Store,
    keyspace: &Keyspace,
    owners: &BTreeSet<MemberLife>,
) -> Result<()> {
    let is_user = |member: &Member| {
        member.profile.keyspaces.contains(keyspace)
            || owners.contains(&(member.id.clone(), member.incarnation))
    };
    let snapshot = store.confirmed_snapshot(is_user).await?;
    let members: Vec<_> =
        snapshot.live().filter(|member| is_user(member)).map(|member| member.id.clone()).collect();
    if members.is_empty() {
        return Ok(());
    }
    Err(PlacementError::InUse { keyspace: keyspace.clone(), members })
}

/// Stores `document`, unless another resize has taken over the placeholder.
async fn replace_placeholder(
    store: &Store,
    keyspace: &Keyspace,
    document: &Document,
    floor: Epoch,
) -> Result<Epoch> {
    match store.swap(store.replacement(keyspace, document, floor)?).await? {
        Swapped::Stored(epoch) => Ok(epoch),
        Swapped::Conflict { .. } | Swapped::Fenced { .. } | Swapped::NotEnded(_) => {
            Err(PlacementError::unavailable(format!(
                "`{keyspace}` was changed during the resize; check its shard count and try again"
            )))
        }
    }
}
