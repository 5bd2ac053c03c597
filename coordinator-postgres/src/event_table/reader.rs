//! Decides when a shard has another batch to claim (C7).

use std::num::NonZeroU16;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use coordinator_backend_kit::__private::Precompiled;
use coordinator_backend_kit::Mutex;
use coordinator_core::__private::excerpt;
use coordinator_core::{Group, Key, Lease, ShardGuard, with_causes};
use tokio::runtime::Handle;
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;
use tracing::warn;

use super::batch::{Batch, Bound, Consumer};
use super::poller::{CheckpointId, Poller, State};
use super::{BatchConfig, BatchError, EventTable, abandoned};
use crate::assignments::keyspace_id;
use crate::connections::Connections;

/// How many batches in a row can fail to commit before that is logged. The warning is repeated
/// whenever their number has doubled.
const WARN_AFTER_REPEATS: u32 = 16;

/// One loop over a shard's batches.
#[derive(Debug)]
pub struct ShardReader {
    poller: Arc<Poller>,
    runtime: Handle,
    checkpoint: Arc<CheckpointId>,
    consumer: Arc<Consumer>,
    connections: Weak<Connections>,
    group: Group,
    key: Key,
    started_at: Instant,
    /// `None` until the first batch.
    progress: Mutex<Option<Progress>>,
    is_replaced: AtomicBool,
}

/// Where the latest batch started.
#[derive(Debug, Clone, Copy)]
struct Progress {
    position: Option<i64>,
    /// How many batches before it started there too.
    repeats: u32,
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
        let is_same_store = table.connections.upgrade().is_some_and(|it| it.store == lease.store);
        let other_store =
            (!is_same_store).then_some("get the table from the same Postgres backend as the shard");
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
        Ok(Self {
            poller,
            runtime: table.runtime.clone(),
            checkpoint,
            consumer,
            connections: table.connections.clone(),
            group: group.clone(),
            key: lease.key.clone(),
            started_at: Instant::now(),
            progress: Mutex::new(None),
            is_replaced: AtomicBool::new(false),
        })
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

    /// Returns the lag as of the latest poll, and polls if one is due. Returns `None` if the shard
    /// can't read the table safely.
    pub async fn lag(&self) -> Option<Lag> {
        let lag = |state: &State| {
            let text = state.consumers.positions.get(&self.checkpoint);
            let Ok(position) = text.map(|text| self.position(text.as_deref(), state)).transpose()
            else {
                return Some(None);
            };
            let behind = state.horizon.highest().zip(position).map(|(highest, position)| {
                highest.saturating_sub(position.unwrap_or(0)).try_into().unwrap_or(0)
            });
            Some(Some(Lag { ids: behind.unwrap_or(0), held_back: state.held_back() }))
        };
        self.poller.wait_for(lag).await.ok()?
    }

    async fn wait(self: Arc<Self>) -> Result<Batch, BatchError> {
        let asked_at = Instant::now();
        let saved = self.consumer.saved.lock().take();
        let check = |state: &State| self.bound(state, asked_at, saved).transpose();
        let bound = self.poller.wait_for(check).await;
        let (position, bound) = bound.map_err(|error| self.rejected(with_causes(&error)))??;
        let is_first = self.progress.lock().is_none();
        if is_first && let Some(connections) = self.connections.upgrade() {
            let Consumer { guard, config, .. } = &*self.consumer;
            let deadline = self.started_at + config.idle_timeout;
            let ended = abandoned::wait_until_ended(&connections, &**guard, &self.key, deadline);
            ended.await.map_err(|error| self.rejected(with_causes(&error)))?;
        }
        self.record_batch(position);
        Ok(Batch::new(self.consumer.clone(), bound))
    }

    /// Warns of a loop that keeps rolling back without failing, which nothing else would log.
    fn record_batch(&self, position: Option<i64>) {
        let mut progress = self.progress.lock();
        let unchanged = progress.filter(|last| last.position == position);
        let repeats = unchanged.map_or(0, |last| last.repeats.saturating_add(1));
        *progress = Some(Progress { position, repeats });
        if repeats >= WARN_AFTER_REPEATS && repeats.is_power_of_two() {
            warn!(table = self.table(), key = %self.key, repeats,
                "the same batch keeps coming again; claim each batch, and commit its transaction");
        }
    }

    /// Returns the shard's position and the bound, if the shard is behind that.
    ///
    /// We never learn whether the last batch committed. The position that it `saved` only stands in
    /// until a later poll has read the checkpoint, and each claim loads the position again.
    fn bound(
        &self,
        state: &State,
        asked_at: Instant,
        saved: Option<i64>,
    ) -> Result<Option<(Option<i64>, Bound)>, BatchError> {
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
        let stored = self.position(stored.as_deref(), state)?;
        let position = if is_current { stored } else { saved };
        let Some(id) = state.horizon.safe().filter(|&safe| Some(safe) > position) else {
            return Ok(None);
        };
        let generation = state.horizon.generation().to_owned();
        Ok(Some((position, Bound { id, generation, names: consumers.names.clone() })))
    }

    /// Parses the position that a poll has read, and fails if the shard can't continue from there.
    fn position(&self, text: Option<&str>, state: &State) -> Result<Option<i64>, BatchError> {
        if let Some(problem) = &state.consumers.problem {
            return Err(self.rejected(problem));
        }
        let Some(text) = text else {
            return Ok(None);
        };
        let reset = || {
            let keyspace = self.consumer.guard.keyspace();
            let group = &self.group;
            format!(
                "`coordinator checkpoint reset --all {keyspace} --to ID --live --group {group}`"
            )
        };
        match (text.parse(), state.consumers.drawn) {
            (Err(_), _) => Err(self.rejected(format!(
                "the shard's checkpoint `{}` isn't an ID; use a keyspace for each consumer, or set \
                 the position with {}",
                excerpt(text),
                reset()
            ))),
            (Ok(position), Some(drawn)) if position > drawn => Err(self.rejected(format!(
                "the shard's position is {position}, but the sequence is at {drawn}, so new rows \
                 would be skipped; the sequence was reset, or the checkpoint is newer than the \
                 table, so move the position back with {}",
                reset()
            ))),
            (Ok(position), _) => Ok(Some(position)),
        }
    }

    fn rejected(&self, problem: impl Into<String>) -> BatchError {
        BatchError::rejected(self.table(), problem)
    }
}
