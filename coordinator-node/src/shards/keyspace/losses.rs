//! Remembers whether the store may have lost a keyspace's checkpoints while this node served it
//! (U32).

use std::collections::BTreeMap;

use coordinator_core::{Epoch, MemoryId, ShardId, StoreTime};

/// Two values that change when the store may have lost data. Either can be unknown.
///
/// The identity belongs to the membership store, and lags by up to a heartbeat. The time comes from
/// the checkpoint store, which doesn't have to report it.
#[derive(Debug, Clone, Default)]
pub(crate) struct LossMark {
    identity: Option<MemoryId>,
    time: Option<StoreTime>,
}

impl LossMark {
    pub(crate) fn new(identity: Option<MemoryId>, time: Option<StoreTime>) -> Self {
        Self { identity, time }
    }

    fn has_other_identity(&self, other: &Self) -> bool {
        self.identity.as_ref().zip(other.identity.as_ref()).is_some_and(|(a, b)| a != b)
    }

    fn has_other_time(&self, other: &Self) -> bool {
        self.time.zip(other.time).is_some_and(|(a, b)| a.intact_since != b.intact_since)
    }
}

/// A possible loss of a shard's checkpoint.
pub(crate) struct Loss {
    /// The highest epoch that this node saw before the loss, if it can tell.
    pub(crate) after: Option<Epoch>,
}

#[derive(Default)]
pub(crate) struct Losses {
    at_start: LossMark,
    /// For each shard that has had a position since then, a mark from before that was known.
    settled: BTreeMap<ShardId, LossMark>,
    /// The identity under which the assignment was last read.
    read_under: Option<MemoryId>,
    highest_epoch: Option<Epoch>,
    /// What `highest_epoch` was when that identity was new.
    epoch_before: Option<Epoch>,
}

impl Losses {
    /// Forgets earlier losses, because the node begins to serve the keyspace.
    pub(super) fn begin(&mut self, mark: LossMark) {
        self.at_start = mark;
        self.settled.clear();
    }

    pub(super) fn assignment_read(&mut self, identity: &MemoryId, epoch: Option<Epoch>) {
        if self.read_under.as_ref() != Some(identity) {
            self.read_under = Some(identity.clone());
            self.epoch_before = self.highest_epoch;
        }
        self.highest_epoch = self.highest_epoch.max(epoch);
    }

    /// Forgets the losses up to `mark`, for one shard.
    pub(crate) fn settle(&mut self, shard: ShardId, mark: LossMark) {
        self.settled.insert(shard, mark);
    }

    /// Returns the loss that `mark` reveals, unless it has been settled.
    pub(crate) fn find(&self, shard: ShardId, mark: &LossMark) -> Option<Loss> {
        let known = self.settled.get(&shard).unwrap_or(&self.at_start);
        if known.has_other_identity(mark) {
            let is_current = self.read_under == mark.identity;
            Some(Loss { after: self.epoch_before.filter(|_| is_current) })
        } else {
            known.has_other_time(mark).then_some(Loss { after: None })
        }
    }
}
