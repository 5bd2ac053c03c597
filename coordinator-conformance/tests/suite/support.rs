//! A memory backend fixture with one store per namespace and support for all faults.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use coordinator_conformance::{Fault, Faults};
use coordinator_core::{Backend, async_trait};
use coordinator_memory::{MemoryStore, Replica};

/// An arbitrary limit, so that the payload limit check isn't skipped.
const PAYLOAD_LIMIT: usize = 300_000;

/// One memory store for each namespace, created on first use.
#[derive(Clone, Default)]
pub(crate) struct Stores {
    places: Arc<Mutex<BTreeMap<String, Namespace>>>,
    defects: Defects,
    is_durable: bool,
}

/// Contract violations that a test can enable.
#[derive(Clone, Copy, Default)]
pub(crate) struct Defects {
    /// Skips the quarantine after data loss.
    pub(crate) trusts_empty: bool,
    /// Loses all data on restart.
    pub(crate) forgets_in_restarts: bool,
    /// Shares data between namespaces.
    pub(crate) one_namespace: bool,
}

struct Namespace {
    store: MemoryStore,
    connections: usize,
    mark: Option<Replica>,
    losses: usize,
}

impl Stores {
    #[allow(dead_code, reason = "only used by the sabotage tests")]
    pub(crate) fn defective(defects: Defects) -> Self {
        Self { defects, ..Self::default() }
    }

    pub(crate) fn durable() -> Self {
        Self { is_durable: true, ..Self::default() }
    }

    fn with<T>(&self, namespace: &str, act: impl FnOnce(&mut Namespace) -> T) -> T {
        let mut places = self.places.lock().unwrap_or_else(PoisonError::into_inner);
        let namespace =
            if self.defects.one_namespace { namespace.trim_end_matches("_b") } else { namespace };
        let place = places.entry(namespace.to_owned()).or_insert_with(|| Namespace {
            store: MemoryStore::builder()
                .name(format!("memory/{namespace}"))
                .payload_limit(PAYLOAD_LIMIT)
                .trust_empty_store(self.defects.trusts_empty)
                .build(),
            connections: 0,
            mark: None,
            losses: 0,
        });
        act(place)
    }

    /// Opens a connection on its own link, so that it can be disconnected independently.
    pub(crate) fn connect(&self, namespace: &str) -> Backend {
        self.with(namespace, |place| {
            let name = link_name(place.connections);
            place.connections += 1;
            if self.is_durable {
                place.store.connect_durable(name)
            } else {
                place.store.connect(name)
            }
        })
    }

    /// Opens a connection that has no index, so checks cannot disconnect it.
    #[allow(dead_code, reason = "only used by the sabotage tests")]
    pub(crate) fn connect_aside(&self, namespace: &str) -> Backend {
        self.with(namespace, |place| place.store.connect("aside"))
    }

    /// Returns how many times the store has been wiped or rolled back.
    #[allow(dead_code, reason = "only used by the sabotage tests")]
    pub(crate) fn losses(&self, namespace: &str) -> usize {
        self.with(namespace, |place| place.losses)
    }
}

fn link_name(connection: usize) -> String {
    format!("connection-{connection}")
}

#[async_trait]
impl Faults for Stores {
    async fn forget(&self, namespace: &str) -> Fault {
        self.with(namespace, |place| {
            place.losses += 1;
            place.store.forget_everything();
        });
        Fault::Done
    }

    async fn restart(&self, namespace: &str) -> Fault {
        self.with(namespace, |place| {
            if self.defects.forgets_in_restarts {
                place.store.forget_everything();
            } else {
                place.store.restart();
            }
        });
        Fault::Done
    }

    async fn mark(&self, namespace: &str) -> Fault {
        self.with(namespace, |place| place.mark = Some(place.store.replica()));
        Fault::Done
    }

    async fn roll_back(&self, namespace: &str) -> Fault {
        self.with(namespace, |place| match place.mark.take() {
            Some(mark) => {
                place.losses += 1;
                place.store.fail_over(mark);
                Fault::Done
            }
            None => Fault::NotOffered,
        })
    }

    async fn cut(&self, namespace: &str, connection: usize) -> Fault {
        self.with(namespace, |place| {
            place.store.link(link_name(connection)).cut();
        });
        Fault::Done
    }

    async fn heal(&self, namespace: &str, connection: usize) -> Fault {
        self.with(namespace, |place| {
            place.store.link(link_name(connection)).heal();
        });
        Fault::Done
    }
}
