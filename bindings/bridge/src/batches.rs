//! A shard's loop over the batches of a table.

use std::sync::{Arc, Mutex};

use coordinator_node::Batches;
use coordinator_node::postgres::__private::ShardReader;
use coordinator_node::postgres::{Batch, ClaimedBatch};

use crate::error::{Error, Kind};
use crate::table::{Handle, lock, new_handle};

/// The loop that a shard started last. The library ends any earlier one.
#[derive(Default)]
pub(crate) struct CurrentLoop(Mutex<Option<Arc<BatchLoop>>>);

pub(crate) struct BatchLoop {
    handle: Handle,
    batches: tokio::sync::Mutex<Batches>,
    /// The batch that the host received last.
    pub(crate) batch: Mutex<Option<Batch>>,
    /// The IDs that the host received last.
    pub(crate) claimed: Mutex<Option<ClaimedBatch>>,
}

impl CurrentLoop {
    pub(crate) fn replace(&self, batches: Batches) -> Handle {
        let handle = new_handle();
        *lock(&self.0) = Some(Arc::new(BatchLoop {
            handle,
            batches: batches.into(),
            batch: Mutex::default(),
            claimed: Mutex::default(),
        }));
        handle
    }

    pub(crate) fn get(&self, handle: Handle) -> Result<Arc<BatchLoop>, Error> {
        let current = lock(&self.0).clone().filter(|current| current.handle == handle);
        current.ok_or_else(|| Error::new(Kind::Invalid, ShardReader::REPLACED))
    }
}

impl BatchLoop {
    /// Waits for the next batch. Returns `None` when the shard should drain.
    pub(crate) async fn next(&self) -> Result<Option<bool>, Error> {
        let batch = self.batches.lock().await.next().await?;
        Ok(batch.map(|batch| {
            *lock(&self.batch) = Some(batch);
            true
        }))
    }
}
