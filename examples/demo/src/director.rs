//! Drives a run: starts the fleet, injects the faults, and shuts the fleet down.

use std::num::NonZeroU16;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::chaos::Chaos;
use crate::faults::PlannedFault;
use crate::fleet::Fleet;
use crate::ledger::Ledger;
use crate::watch::{Store, Watch};
use crate::world::World;

/// Drives a run, whether the nodes are tasks or processes.
pub(crate) struct Director<F, S> {
    pub(crate) world: World,
    pub(crate) fleet: F,
    pub(crate) watch: Watch<S>,
    pub(crate) seed: u64,
    /// The initial number of nodes.
    pub(crate) nodes: NonZeroU16,
    pub(crate) faults: Vec<PlannedFault>,
    /// The fleet is considered stuck if it hasn't saved every event by this time.
    pub(crate) deadline: Duration,
}

impl<F: Fleet, S: Store> Director<F, S> {
    /// Runs to completion and returns the final ledgers from the store.
    pub(crate) async fn play(self) -> anyhow::Result<Vec<Ledger>> {
        let Self { world, watch, .. } = self;
        let script = async {
            let mut fleet = self.fleet;
            for _ in 0..self.nodes.get() {
                fleet.start_new();
            }
            let fleet = Chaos::new(world.clone(), fleet, self.seed).inject(self.faults).await;
            all_saved(&world, self.deadline).await;
            fleet.end().await;
        };
        tokio::select! {
            biased;
            failed = watch.run() => failed?,
            () = script => {}
        }
        watch.ledgers().await
    }
}

/// Waits until every event is saved.
async fn all_saved(world: &World, deadline: Duration) {
    while world.record().observer.saved_total() < world.source().total() {
        if Instant::now() >= world.instant_at(deadline) {
            let missing = world.source().total() - world.record().observer.saved_total();
            return world.violated(format!("{missing} events still unsaved after {deadline:?}"));
        }
        if world.record().all_nodes_stopped() {
            return world.violated("all nodes stopped before every event was saved".into());
        }
        sleep(Duration::from_millis(50)).await;
    }
}
