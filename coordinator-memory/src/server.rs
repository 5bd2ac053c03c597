//! The simulated server shared by all connections to a store.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use coordinator_backend_kit::{Mutex, StoreInfo};
use coordinator_core::{Guarantee, Guarantees, MemberId, StoreId};

use crate::bus::Bus;
use crate::changes::Changes;
use crate::link_state::LinkState;
use crate::settings::Settings;
use crate::state::State;
use crate::time::WallClock;
use crate::witness::Witness;

#[derive(Debug)]
pub(crate) struct Server {
    pub(crate) settings: Settings,
    pub(crate) state: Mutex<State>,
    pub(crate) bus: Bus,
    pub(crate) changes: Arc<Changes>,
    /// The correct time, which the store's and members' wall clocks show until they are stepped.
    true_time: Mutex<WallClock>,
    links: Mutex<BTreeMap<MemberId, Arc<LinkState>>>,
    witnesses: Mutex<Vec<Weak<Witness>>>,
}

impl Server {
    pub(crate) fn new(mut settings: Settings) -> Self {
        let observer = settings.observer.take();
        let true_time = WallClock::new(settings.start_time);
        let mut state = State::new(true_time, settings.max_ttl, settings.history, observer);
        state.lease_retention = settings.lease_retention;
        Self {
            bus: Bus::new(settings.feed_limits),
            settings,
            state: Mutex::new(state),
            changes: Arc::default(),
            true_time: Mutex::new(true_time),
            links: Mutex::default(),
            witnesses: Mutex::default(),
        }
    }

    pub(crate) fn is_stopped(&self) -> bool {
        self.bus.is_stopped()
    }

    pub(crate) fn link(&self, name: MemberId) -> Arc<LinkState> {
        let seed = derive_seed(self.settings.seed, name.as_str(), 0);
        let mut links = self.links.lock();
        links
            .entry(name.clone())
            .or_insert_with(|| {
                let true_time = *self.true_time.lock();
                Arc::new(LinkState::new(name, seed, true_time, self.changes.clone()))
            })
            .clone()
    }

    pub(crate) fn skip_ahead(&self, duration: Duration) {
        self.state.lock().skip_ahead(duration);
        let links = self.links.lock();
        self.true_time.lock().step_forward(duration);
        for link in links.values() {
            link.clock.skip_ahead(duration);
        }
        self.changes.notify();
    }

    pub(crate) fn add_witness(&self, witness: &Arc<Witness>) {
        let mut witnesses = self.witnesses.lock();
        if witnesses.len() == witnesses.capacity() {
            witnesses.retain(|witness| witness.strong_count() > 0);
        }
        witnesses.push(Arc::downgrade(witness));
    }

    /// Lets every process that can reach the store check for missing writes (I10). The others check
    /// with their next request.
    pub(crate) fn check_for_lost_writes(&self) {
        let witnesses = self.witnesses.lock().clone();
        for witness in witnesses.iter().filter_map(Weak::upgrade) {
            if witness.reaches_store() {
                witness.check(&mut self.state.lock());
            }
        }
    }

    /// Stops or starts the server. Either way, all connections are dropped.
    pub(crate) fn set_stopped(&self, stopped: bool) {
        self.bus.set_stopped(stopped);
        self.changes.notify();
        for link in self.links.lock().values() {
            link.cancel_waits();
        }
    }
}

impl StoreInfo for Server {
    fn id(&self) -> StoreId {
        self.settings.name.clone()
    }

    fn guarantees(&self) -> Guarantees {
        let remedy = "use an external store";
        Guarantees::unknown()
            .missing(Guarantee::SurvivesCrash, "data is only kept in this process's memory", remedy)
            .missing(Guarantee::SurvivesFailover, "data is not replicated", remedy)
            .missing(
                Guarantee::SeesDeadHolders,
                "crashed members are only detected when their leases expire",
                remedy,
            )
            .given(Guarantee::NeverEvicts, "leases are never evicted")
    }

    fn max_ttl(&self) -> Duration {
        self.state.lock().max_ttl
    }
}

/// Derives a per-process seed from the store's seed, using FNV-1a and a final mixing step.
pub(crate) fn derive_seed(seed: u64, name: &str, count: u64) -> u64 {
    let fnv = |hash: u64, byte: u8| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
    let hash = seed
        .to_le_bytes()
        .into_iter()
        .chain(name.bytes())
        .chain(count.to_le_bytes())
        .fold(0xcbf2_9ce4_8422_2325, fnv);
    let hash = (hash ^ (hash >> 31)).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    hash ^ (hash >> 32)
}
