//! Measures how far a shard is behind its table.

use std::sync::Arc;
use std::time::Duration;

use coordinator_core::ShardId;

use super::poller::{CheckpointId, Poller, State};

/// How far a shard is behind its table.
#[derive(Debug, Clone, Copy, Default)]
pub struct Lag {
    /// The table's highest ID minus the shard's position.
    pub ids: u64,
    /// How long rows have been unreadable, or the table unreachable.
    pub held_back: Duration,
}

/// Makes a table's polls read a shard's position, whether or not the shard has a loop.
#[derive(Debug, Clone)]
pub struct LagProbe {
    pub(super) poller: Arc<Poller>,
    pub(super) checkpoint: Arc<CheckpointId>,
}

impl LagProbe {
    /// Returns a probe for another shard of the same keyspace and table.
    #[must_use]
    pub fn for_shard(&self, shard: ShardId) -> Self {
        let checkpoint = CheckpointId { shard: shard.get().into(), ..*self.checkpoint };
        Self { poller: self.poller.clone(), checkpoint: self.poller.register(checkpoint) }
    }

    /// Returns the lag as of the latest poll, and polls if one is due. Returns `None` if the shard
    /// can't read the table safely.
    pub async fn lag(&self) -> Option<Lag> {
        self.poller.wait_for(|state| Some(self.lag_in(state))).await.ok()?
    }

    fn lag_in(&self, state: &State) -> Option<Lag> {
        let text = state.consumers.positions.get(&self.checkpoint);
        let position = text.map(|text| state.consumers.parse(text.as_deref())).transpose().ok()?;
        let behind = state.horizon.highest().zip(position).map(|(highest, position)| {
            highest.saturating_sub(position.unwrap_or(0)).try_into().unwrap_or(0)
        });
        Some(Lag { ids: behind.unwrap_or(0), held_back: state.held_back() })
    }
}
