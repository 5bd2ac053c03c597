//! Reports the lag of a keyspace's shards that consume a table.
//!
//! A shard counts for as long as this node owns it, even if its work is stuck or keeps failing.

use std::any::Any;
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use coordinator_backend_kit::Mutex;
use coordinator_core::{Epoch, Keyspace, ShardId};
use coordinator_postgres::__private::{Lag, ShardReader};
use coordinator_postgres::BatchError;
use tokio::time::Instant;

use crate::runtime::context::Context;
use crate::runtime::portable::sleep;
use crate::telemetry;

const REPORT_INTERVAL: Duration = Duration::from_secs(1);

/// The latest reader of each of a keyspace's grants. A task reports on them while there are any.
pub(crate) struct TableReaders {
    context: Arc<Context>,
    keyspace: Keyspace,
    entries: Mutex<BTreeMap<(ShardId, Epoch), Entry>>,
}

struct Entry {
    lease: Weak<dyn Any + Send + Sync>,
    reader: Arc<ShardReader>,
}

impl TableReaders {
    pub(super) fn new(context: &Arc<Context>, keyspace: &Keyspace) -> Arc<Self> {
        let entries = Mutex::default();
        Arc::new(Self { context: context.clone(), keyspace: keyspace.clone(), entries })
    }

    /// Replaces a grant's reader, which is then kept until `lease` is dropped.
    pub(crate) fn insert(
        self: &Arc<Self>,
        grant: (ShardId, Epoch),
        lease: Weak<dyn Any + Send + Sync>,
        reader: Arc<ShardReader>,
    ) -> Result<(), BatchError> {
        let mut entries = self.entries.lock();
        if let Some(previous) = entries.get(&grant).filter(|it| it.lease.strong_count() > 0) {
            reader.replace(&previous.reader)?;
        }
        if entries.is_empty() {
            self.context.tasks.spawn_untracked(self.clone().run());
        }
        entries.insert(grant, Entry { lease, reader });
        Ok(())
    }

    async fn run(self: Arc<Self>) {
        let report = async {
            let mut last_lag = Lag::default();
            let mut readable_at = Instant::now();
            while let Some(readers) = self.current() {
                if let Some(lag) = highest_lag(readers).await {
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
            self.entries.lock().clear();
        }
        self.publish(Lag::default());
    }

    /// Forgets the shards that have moved, and returns the others' readers, if there are any.
    fn current(&self) -> Option<Vec<Arc<ShardReader>>> {
        let mut entries = self.entries.lock();
        entries.retain(|_, entry| entry.lease.strong_count() > 0);
        (!entries.is_empty()).then(|| entries.values().map(|it| it.reader.clone()).collect())
    }

    fn publish(&self, lag: Lag) {
        let labels = [("keyspace", self.keyspace.as_str())];
        #[expect(clippy::cast_precision_loss, reason = "gauges are floats")]
        let ids = lag.ids as f64;
        telemetry::gauge(telemetry::TABLE_IDS_BEHIND, ids, &labels);
        telemetry::gauge(telemetry::TABLE_HELD_BACK, lag.held_back.as_secs_f64(), &labels);
    }
}

/// Returns `None` if the table is refused, in which case the shards' work fails.
async fn highest_lag(readers: Vec<Arc<ShardReader>>) -> Option<Lag> {
    let mut highest = Lag::default();
    for reader in readers {
        let lag = reader.lag().await?;
        highest.ids = highest.ids.max(lag.ids);
        highest.held_back = highest.held_back.max(lag.held_back);
    }
    Some(highest)
}
