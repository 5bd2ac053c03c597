//! The application code for the in-memory demo. The rest of the demo observes it and injects
//! faults.

use std::sync::Arc;
use std::time::Duration;

use coordinator_node::{Lost, OwnedShard, WorkResult};
use tokio::time::sleep;

use crate::ledger::Ledger;
use crate::observer::{Ending, OwnershipId, Trust};
use crate::world::World;

/// The simulated processing time per event, so that faults can interrupt a batch.
const WORK_PER_EVENT: Duration = Duration::from_millis(12);

/// Processes a shard's events in order for as long as this node owns the shard.
///
/// The totals and the position are saved as one fenced checkpoint, so each event is counted exactly
/// once even if nodes fail.
pub(crate) async fn fold(shard: OwnedShard, world: World, node: Arc<str>) -> WorkResult {
    let ownership = Ownership::begin(&shard, &world, &node)?;
    let index = usize::from(shard.id().get());
    let mut ledger = shard.load().await?.unwrap_or_else(Ledger::new);
    ownership.claimed(&ledger);

    let source = world.source();
    while let Some(batch) = shard.until_drain(source.next_batch(index, ledger.folded)).await {
        for timed in batch {
            sleep(WORK_PER_EVENT).await;
            ledger.fold(&timed.event);
            ownership.folded();
        }
        shard.save(&ledger).await?;
        ownership.saved(&ledger);
    }
    ownership.drained();
    Ok(())
}

/// Reports progress to the observer. When dropped, it reports that the work has stopped.
struct Ownership<'a> {
    world: &'a World,
    node: &'a str,
    id: OwnershipId,
}

impl<'a> Ownership<'a> {
    fn begin(shard: &OwnedShard, world: &'a World, node: &'a str) -> Result<Self, Lost> {
        let view = shard.view();
        let token = shard.token()?;
        let index = usize::from(shard.id().get());
        let trust = Trust::Local(Box::new(move || view.token().is_ok()));
        let now = world.now();
        let id = world.record().observer.begins(now, index, node, token, trust);
        Ok(Self { world, node, id })
    }

    fn claimed(&self, ledger: &Ledger) {
        self.world.record().observer.claimed(self.id, ledger.folded);
    }

    fn folded(&self) {
        self.world.record().observer.folded(self.id);
    }

    fn saved(&self, ledger: &Ledger) {
        self.world.record().saved(self.id, self.node, ledger.folded);
    }

    fn drained(&self) {
        self.end(Ending::Drained);
    }

    fn end(&self, ending: Ending) {
        let now = self.world.now();
        self.world.record().observer.ended(now, self.id, ending);
    }
}

impl Drop for Ownership<'_> {
    fn drop(&mut self) {
        self.end(Ending::Interrupted);
    }
}
