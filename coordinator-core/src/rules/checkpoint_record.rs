//! A shard's stored checkpoint.

#[cfg(feature = "codec")]
use super::codec::{json_codec, object};
use super::unknown::Unknown;
use crate::checkpoint::{Checkpoint, Load, Position, Save, StoredCheckpoint};
use crate::numbers::FencingToken;

/// A shard's position and fence. Cleanup never deletes this record.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CheckpointRecord {
    /// The highest token that has claimed the shard (C2).
    fence: Option<FencingToken>,
    /// The sequence number of the last save made with that token.
    number: Option<u64>,
    position: Option<Position>,
    unknown: Unknown,
}

#[cfg(feature = "codec")]
object! { CheckpointRecord { fence, number, position; ..unknown } }
#[cfg(feature = "codec")]
json_codec!(CheckpointRecord);

impl CheckpointRecord {
    /// Claims the shard for `token` and reads its position.
    // See C1.
    pub fn load(&mut self, token: FencingToken) -> Load {
        if let Some(by) = self.fence.filter(|fence| token < *fence) {
            return Load::Fenced { by };
        }
        self.claim(token);
        Load::Loaded(self.position.clone())
    }

    /// Stores a position, unless a higher token has claimed the shard.
    pub fn save(&mut self, checkpoint: &Checkpoint) -> Save {
        // A missing fence may indicate data loss, in which case the caller could be a former owner.
        if self.fence.is_none_or(|fence| checkpoint.token < fence) {
            return Save::Fenced { by: self.fence };
        }
        self.claim(checkpoint.token);
        let number = checkpoint.number;
        let position = Some(&checkpoint.position);
        match self.number {
            Some(last) if number == last && self.position.as_ref() == position => Save::Saved,
            Some(last) if number <= last => Save::Superseded,
            Some(_) | None => {
                self.number = Some(number);
                self.position = position.cloned();
                Save::Saved
            }
        }
    }

    /// Stores a position without a sequence number. Call this only after a successful
    /// [`load`](Self::load) in the same transaction.
    pub fn set_position(&mut self, position: Position) {
        self.position = Some(position);
    }

    /// Reads the checkpoint without claiming it. Returns `None` if it has never been claimed.
    pub fn stored(&self) -> Option<StoredCheckpoint> {
        Some(StoredCheckpoint { fence: self.fence?, position: self.position.clone() })
    }

    /// Replaces the checkpoint if the new fence is higher, and returns whether it was replaced.
    pub fn replace(&mut self, new: &StoredCheckpoint) -> bool {
        let is_higher = Some(new.fence) > self.fence;
        if is_higher {
            self.claim(new.fence);
            self.position.clone_from(&new.position);
        }
        is_higher
    }

    /// Returns whether a token above `token` has claimed the shard.
    pub fn is_claimed_above(&self, token: FencingToken) -> bool {
        self.fence > Some(token)
    }

    fn claim(&mut self, token: FencingToken) {
        if Some(token) > self.fence {
            self.fence = Some(token);
            self.number = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ShardId;

    fn load(record: &mut CheckpointRecord, token: u64) -> Load {
        record.load(FencingToken::new(token))
    }

    fn save(record: &mut CheckpointRecord, token: u64, number: u64, position: &str) -> Save {
        let token = FencingToken::new(token);
        let shard = ShardId::new(3);
        let position = Position::new(position);
        let checkpoint =
            Checkpoint::new("g".into(), "orders".into(), shard, token, position).number(number);
        record.save(&checkpoint)
    }

    /// C1, H14: the new owner fences off the old owner as soon as it loads the checkpoint, even
    /// before it saves.
    #[test]
    fn a_load_fences_off_the_previous_owner() {
        let mut record = CheckpointRecord::default();
        assert_eq!(load(&mut record, 5), Load::Loaded(None));
        assert_eq!(save(&mut record, 5, 1, "ten"), Save::Saved);
        let ten = Some(Position::new("ten"));
        assert_eq!(load(&mut record, 6), Load::Loaded(ten.clone()));
        let by = FencingToken::new(6);
        assert_eq!(save(&mut record, 5, 2, "eleven"), Save::Fenced { by: Some(by) });
        assert_eq!(load(&mut record, 5), Load::Fenced { by });
        assert_eq!(load(&mut record, 6), Load::Loaded(ten));
    }

    /// Clause 3: a delayed duplicate doesn't rewind the position.
    #[test]
    fn an_earlier_save_of_the_same_token_is_superseded() {
        let mut record = CheckpointRecord::default();
        load(&mut record, 5);
        assert_eq!(save(&mut record, 5, 2, "b"), Save::Saved);
        assert_eq!(save(&mut record, 5, 1, "a"), Save::Superseded);
        assert_eq!(save(&mut record, 5, 2, "b"), Save::Saved);
        assert_eq!(save(&mut record, 5, 2, "c"), Save::Superseded);
        assert_eq!(load(&mut record, 5), Load::Loaded(Some(Position::new("b"))));
    }

    /// Clause 4: a save with a higher token claims the shard, but only if the shard has been
    /// claimed before.
    #[test]
    fn a_save_can_raise_a_fence_but_not_create_one() {
        let mut record = CheckpointRecord::default();
        assert_eq!(save(&mut record, 5, 1, "a"), Save::Fenced { by: None });
        load(&mut record, 5);
        assert_eq!(save(&mut record, 5, 9, "a"), Save::Saved);
        assert_eq!(save(&mut record, 6, 1, "b"), Save::Saved);
        let by = Some(FencingToken::new(6));
        assert_eq!(save(&mut record, 5, 10, "c"), Save::Fenced { by });
    }
}
