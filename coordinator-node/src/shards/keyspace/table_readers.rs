//! Reports the lag of a keyspace's shards that consume a table, and warns if one is stuck.
//!
//! A shard counts for as long as this node owns it, even if its work is stuck, keeps failing, or
//! hasn't started its loop yet.

use std::any::Any;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU16;
use std::sync::{Arc, Weak};
use std::time::Duration;

use coordinator_backend_kit::Mutex;
use coordinator_core::{Epoch, Keyspace, ShardId};
use coordinator_postgres::__private::{Lag, LagProbe, ShardReader};
use coordinator_postgres::BatchError;
use tokio::time::Instant;
use tracing::warn;

use crate::lease::LeaseState;
use crate::runtime::context::Context;
use crate::runtime::portable::sleep;
use crate::telemetry;

const REPORT_INTERVAL: Duration = Duration::from_secs(1);
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// The latest reader of each of a keyspace's grants. A task reports on the shards from the first
/// reader on, until this node owns none.
pub(crate) struct TableReaders {
    context: Arc<Context>,
    keyspace: Keyspace,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    entries: BTreeMap<(ShardId, Epoch), Entry>,
    /// The number of leases on each shard. Every keyspace pays for this, so it is compact.
    leases: Vec<u16>,
    /// The latest reader's probe, which stands for the table. Set while the task runs.
    table: Option<LagProbe>,
    /// Probes for the owned shards that have no reader.
    unstarted: BTreeMap<ShardId, LagProbe>,
}

struct Entry {
    lease: Weak<dyn Any + Send + Sync>,
    lease_state: Arc<LeaseState>,
    reader: Arc<ShardReader>,
}

/// A probe for each owned shard.
struct Probes {
    started: Vec<LagProbe>,
    unstarted: Vec<LagProbe>,
}

impl TableReaders {
    pub(super) fn new(context: &Arc<Context>, keyspace: &Keyspace) -> Arc<Self> {
        let state = Mutex::default();
        Arc::new(Self { context: context.clone(), keyspace: keyspace.clone(), state })
    }

    /// Counts a shard as owned until [`Self::released`].
    pub(super) fn granted(&self, shard: ShardId, count: NonZeroU16) {
        let leases = &mut self.state.lock().leases;
        leases.resize(leases.len().max(count.get().into()), 0);
        if let Some(leases) = leases.get_mut(usize::from(shard.get())) {
            *leases = leases.saturating_add(1);
        }
    }

    pub(super) fn released(&self, shard: ShardId) {
        if let Some(leases) = self.state.lock().leases.get_mut(usize::from(shard.get())) {
            *leases = leases.saturating_sub(1);
        }
    }

    /// Replaces a grant's reader, which is then kept until `lease` is dropped.
    pub(crate) fn insert(
        self: &Arc<Self>,
        grant: (ShardId, Epoch),
        lease: Weak<dyn Any + Send + Sync>,
        lease_state: Arc<LeaseState>,
        reader: Arc<ShardReader>,
    ) -> Result<(), BatchError> {
        let mut state = self.state.lock();
        if let Some(previous) = state.entries.get(&grant).filter(|it| it.lease.strong_count() > 0) {
            reader.replace(&previous.reader)?;
        }
        if state.table.replace(reader.lag_probe()).is_none() {
            self.context.tasks.spawn_untracked(self.clone().run());
        }
        state.entries.insert(grant, Entry { lease, lease_state, reader });
        Ok(())
    }

    /// Returns a grant's latest reader.
    pub(crate) fn get(&self, grant: (ShardId, Epoch)) -> Option<Arc<ShardReader>> {
        let state = self.state.lock();
        let entry = state.entries.get(&grant).filter(|it| it.lease.strong_count() > 0)?;
        Some(entry.reader.clone())
    }

    async fn run(self: Arc<Self>) {
        let report = async {
            let mut last_lag = Lag::default();
            let mut readable_at = Instant::now();
            let mut warn_from = Instant::now();
            while let Some(probes) = self.current() {
                if Instant::now() >= warn_from && self.warn_if_stuck().await {
                    warn_from = Instant::now() + WARNING_INTERVAL;
                }
                if let Some(lag) = probes.highest_lag().await {
                    last_lag = lag;
                    readable_at = Instant::now();
                    self.publish(lag);
                } else {
                    let held_back = last_lag.held_back + readable_at.elapsed();
                    self.publish(Lag { held_back, ..last_lag });
                }
                sleep(REPORT_INTERVAL).await;
            }
        };
        if self.context.stopping.run_until_cancelled(report).await.is_none() {
            *self.state.lock() = State::default();
        }
        self.publish(Lag::default());
    }

    /// Logs the shard that has been stuck in a batch for longest, and returns whether there is one.
    async fn warn_if_stuck(&self) -> bool {
        for (quiet_for, shard, reader) in self.by_last_progress() {
            if reader.is_stuck(quiet_for).await {
                warn!(keyspace = %self.keyspace, %shard, table = reader.table(),
                    waited_seconds = quiet_for.as_secs(),
                    "table consumer has not finished its batch; its handler is slow or stuck, or is \
                     waiting for a connection from an exhausted pool");
                return true;
            }
        }
        false
    }

    /// Returns each reader and how long its work has made no progress, longest first.
    fn by_last_progress(&self) -> Vec<(Duration, ShardId, Arc<ShardReader>)> {
        let now = self.context.now();
        let mut readers = Vec::new();
        for ((shard, _), entry) in &self.state.lock().entries {
            let quiet_for = now.since(entry.lease_state.last_progress());
            readers.push((quiet_for, *shard, entry.reader.clone()));
        }
        readers.sort_by_key(|(quiet_for, ..)| Reverse(*quiet_for));
        readers
    }

    /// Forgets the shards that have moved, and returns the others' probes, if there are any.
    fn current(&self) -> Option<Probes> {
        let State { entries, leases, table, unstarted } = &mut *self.state.lock();
        entries.retain(|_, entry| entry.lease.strong_count() > 0);
        let started: BTreeSet<_> = entries.keys().map(|(shard, _)| *shard).collect();
        let template = table.as_ref()?;
        let owned = leases.iter().zip(0..=u16::MAX).filter(|(leases, _)| **leases > 0);
        *unstarted = owned
            .map(|(_, shard)| ShardId::new(shard))
            .filter(|shard| !started.contains(shard))
            .map(|shard| {
                (shard, unstarted.remove(&shard).unwrap_or_else(|| template.for_shard(shard)))
            })
            .collect();
        if entries.is_empty() && unstarted.is_empty() {
            *table = None;
            return None;
        }
        Some(Probes {
            started: entries.values().map(|it| it.reader.lag_probe()).collect(),
            unstarted: unstarted.values().cloned().collect(),
        })
    }

    fn publish(&self, lag: Lag) {
        let labels = [("keyspace", self.keyspace.as_str())];
        #[expect(clippy::cast_precision_loss, reason = "gauges are floats")]
        let ids = lag.ids as f64;
        telemetry::gauge(telemetry::TABLE_IDS_BEHIND, ids, &labels);
        telemetry::gauge(telemetry::TABLE_HELD_BACK, lag.held_back.as_secs_f64(), &labels);
    }
}

impl Probes {
    /// Returns `None` if the table is refused, in which case the shards' work fails.
    async fn highest_lag(self) -> Option<Lag> {
        let mut lags = Vec::new();
        for probe in self.started {
            lags.push(probe.lag().await?);
        }
        // Such a shard may be using its checkpoint for something else.
        for probe in self.unstarted {
            lags.extend(probe.lag().await);
        }
        lags.into_iter().reduce(|highest, lag| Lag {
            ids: highest.ids.max(lag.ids),
            held_back: highest.held_back.max(lag.held_back),
        })
    }
}
