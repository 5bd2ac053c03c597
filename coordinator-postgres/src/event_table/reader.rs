//! Decides when a shard has another batch to claim (C7).

use std::num::NonZeroU16;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use coordinator_backend_kit::__private::Precompiled;
use coordinator_backend_kit::Mutex;
use coordinator_core::__private::excerpt;
use coordinator_core::{Group, Lease, ShardGuard, with_causes};
use tokio::runtime::Handle;
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

use super::batch::{Batch, Bound, Consumer};
use super::poller::{CheckpointId, Poller, State};
use super::{BatchConfig, BatchError, EventTable};
use crate::assignments::keyspace_id;

/// One loop over a shard's batches.
#[derive(Debug)]
pub struct ShardReader {
    poller: Arc<Poller>,
    runtime: Handle,
    checkpoint: Arc<CheckpointId>,
    consumer: Arc<Consumer>,
    is_replaced: AtomicBool,
}

/// How far a shard is behind its table.
#[derive(Debug, Clone, Copy, Default)]
pub struct Lag {
    /// The table's highest ID minus the shard's position.
    pub ids: u64,
    /// How long rows have been unreadable, or the table unreachable.
    pub held_back: Duration,
}

impl ShardReader {
    /// Why a loop ended after [`Self::replace`].
    pub const REPLACED: &str = "another loop is reading this shard's batches; a shard has one \
        position, so use a keyspace for each consumer";

    /// Creates a reader for the shard that `guard` holds with `lease`.
    pub fn new(
        table: &EventTable,
        config: BatchConfig,
        guard: Box<dyn ShardGuard>,
        lease: &Lease,
        group: &Group,
        count: NonZeroU16,
    ) -> Result<Self, BatchError> {
        let poller = table.poller.clone();
        let other_store = (lease.store != table.store)
            .then_some("get the table from the same Postgres backend as the shard");
        if let Some(problem) = other_store.or(config.problem(count)) {
            return Err(BatchError::rejected(&poller.table, problem));
        }
        let checkpoint = poller.register(CheckpointId {
            keyspace: keyspace_id(group, guard.keyspace()),
            shard: guard.shard().get().into(),
        });
        let consumer = Arc::new(Consumer {
            table: poller.table.clone(),
            column: poller.column.clone(),
            config,
            guard,
            count,
            saved: Mutex::new(None),
        });
        let runtime = table.runtime.clone();
        Ok(Self { poller, runtime, checkpoint, consumer, is_replaced: AtomicBool::new(false) })
    }

    /// Returns the table, as the application named it.
    pub fn table(&self) -> &str {
        &self.poller.table
    }

    /// Ends the shard's previous loop. A shard has one position, so two loops would each miss the
    /// other's rows.
    pub fn replace(&self, previous: &Self) -> Result<(), BatchError> {
        if previous.table() != self.table() {
            return Err(self.rejected(format!(
                "the shard's checkpoint is a position in `{}`; use a keyspace for each table",
                excerpt(previous.table())
            )));
        }
        previous.is_replaced.store(true, Ordering::Relaxed);
        Ok(())
    }

    /// Waits until the shard's position is below the table's bound.
    ///
    /// This waits in a task, so that a caller that stops polling its future can't block the others.
    pub fn next(self: &Arc<Self>) -> Precompiled<'_, Result<Batch, BatchError>> {
        Precompiled::new(async move {
            let task = AbortOnDropHandle::new(self.runtime.spawn(self.clone().wait()));
            task.await.map_err(|error| BatchError::interrupted(self.table(), error.to_string()))?
        })
    }

    /// Returns the lag as of the latest poll, and polls if one is due.
    pub async fn lag(&self) -> Option<Lag> {
        let lag = |state: &State| {
            let text = state.consumers.positions.get(&self.checkpoint);
            let position = text.map(|text| text.as_ref()?.parse().ok());
            let behind = state.horizon.highest().zip(position).map(|(highest, position)| {
                highest.saturating_sub(position.unwrap_or(0)).try_into().unwrap_or(0)
            });
            Some(Lag { ids: behind.unwrap_or(0), held_back: state.held_back() })
        };
        self.poller.wait_for(lag).await.ok()
    }

    async fn wait(self: Arc<Self>) -> Result<Batch, BatchError> {
        let asked_at = Instant::now();
        let saved = self.consumer.saved.lock().take();
        let check = |state: &State| self.bound(state, asked_at, saved).transpose();
        let bound = self.poller.wait_for(check).await;
        let bound = bound.map_err(|error| self.rejected(with_causes(&error)))??;
        Ok(Batch::new(self.consumer.clone(), bound))
    }

    /// Returns the bound if the shard is behind it.
    ///
    /// We never learn whether the last batch committed. The position that it `saved` only stands in
    /// until a later poll has read the checkpoint, and each claim loads the position again.
    fn bound(
        &self,
        state: &State,
        asked_at: Instant,
        saved: Option<i64>,
    ) -> Result<Option<Bound>, BatchError> {
        if self.is_replaced.load(Ordering::Relaxed) {
            return Err(self.rejected(Self::REPLACED));
        }
        let consumers = &state.consumers;
        let Some(stored) = consumers.positions.get(&self.checkpoint) else {
            return Ok(None);
        };
        let is_current = state.polled_at >= asked_at;
        if !is_current && saved.is_none() {
            return Ok(None);
        }
        if let Some(problem) = &consumers.problem {
            return Err(self.rejected(problem));
        }
        let stored = stored.as_deref().map(|text| self.check_position(text, consumers.drawn));
        let stored = stored.transpose()?;
        let position = if is_current { stored } else { saved };
        Ok(state.horizon.safe().filter(|&safe| Some(safe) > position).map(|id| Bound {
            id,
            generation: state.horizon.generation().to_owned(),
            names: consumers.names.clone(),
        }))
    }

    fn check_position(&self, text: &str, drawn: Option<i64>) -> Result<i64, BatchError> {
        let keyspace = self.consumer.guard.keyspace();
        let reset = format!("`coordinator checkpoint reset --all {keyspace} --to ID --live`");
        match (text.parse(), drawn) {
            (Err(_), _) => Err(self.rejected(format!(
                "the shard's checkpoint `{}` isn't an ID; use a keyspace for each consumer, or set \
                 the position with {reset}",
                excerpt(text)
            ))),
            (Ok(position), Some(drawn)) if position > drawn => Err(self.rejected(format!(
                "the shard's position is {position}, but the sequence is at {drawn}, so new rows \
                 would be skipped; the sequence was reset, or the checkpoint is newer than the \
                 table, so move the position back with {reset}"
            ))),
            (Ok(position), _) => Ok(position),
        }
    }

    fn rejected(&self, problem: impl Into<String>) -> BatchError {
        BatchError::rejected(self.table(), problem)
    }
}
