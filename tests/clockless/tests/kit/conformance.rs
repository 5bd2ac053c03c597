//! Runs the conformance suite with every fault.

use std::collections::BTreeMap;
use std::sync::Arc;

use coordinator_backend_kit::Mutex;
use coordinator_backend_kit::clockless::ClocklessBackend;
use coordinator_clockless_sim::store::{Backup, Connection, Server};
use coordinator_conformance::{Fault, Faults, Fixture, Skip};
use coordinator_core::{Backend, async_trait};

#[derive(Default)]
struct Namespace {
    server: Server,
    connections: Vec<Connection>,
    mark: Backup,
}

#[derive(Clone, Default)]
struct Namespaces(Arc<Mutex<BTreeMap<String, Namespace>>>);

impl Namespaces {
    fn with<T>(&self, name: &str, act: impl FnOnce(&mut Namespace) -> T) -> T {
        act(self.0.lock().entry(name.to_owned()).or_default())
    }

    fn inject(&self, name: &str, act: impl FnOnce(&mut Namespace)) -> Fault {
        self.with(name, act);
        Fault::Done
    }
}

#[async_trait]
impl Faults for Namespaces {
    async fn forget(&self, name: &str) -> Fault {
        self.inject(name, |it| it.server.wipe())
    }

    async fn restart(&self, name: &str) -> Fault {
        self.inject(name, |it| it.server.end_watches())
    }

    async fn mark(&self, name: &str) -> Fault {
        self.inject(name, |it| it.mark = it.server.backup())
    }

    async fn roll_back(&self, name: &str) -> Fault {
        self.inject(name, |it| it.server.restore(&it.mark))
    }

    async fn cut(&self, name: &str, index: usize) -> Fault {
        self.inject(name, |it| {
            it.connections[index].configure(|it| it.is_partitioned = true);
        })
    }

    async fn heal(&self, name: &str, index: usize) -> Fault {
        self.inject(name, |it| {
            it.connections[index].configure(|it| it.is_partitioned = false);
        })
    }
}

fn fixture(max_value_bytes: usize) -> Fixture<Backend> {
    let namespaces = Namespaces::default();
    let faults = namespaces.clone();
    let connect = async move |name: &str| {
        let (connection, is_first) = namespaces.with(name, |it| {
            it.server.limit_values(max_value_bytes);
            let connection = Connection::new(&it.server, 0);
            it.connections.push(connection.clone());
            (connection, it.connections.len() == 1)
        });
        let kit = ClocklessBackend::new(name).trust_empty_store(is_first);
        kit.connect(connection).await.unwrap()
    };
    Fixture::from(connect)
        .faults(faults)
        .virtual_time()
        .expect_skips([Skip::NotFair, Skip::NoSecondProcess])
}

coordinator_conformance::lock_backend!(locks, fixture(usize::MAX).locks());
coordinator_conformance::membership_store!(members, fixture(usize::MAX).members());
coordinator_conformance::assignment_store!(assignments, fixture(usize::MAX).planning());
coordinator_conformance::checkpoint_store!(checkpoints, fixture(usize::MAX).checkpoints());

#[test]
fn a_small_store_only_passes_if_it_declares_its_document_limit() {
    let check = |fixture: Fixture<Backend>| {
        coordinator_conformance::assignments::test(
            "too_large_a_document_is_rejected",
            fixture.planning(),
        )
    };
    check(fixture(50_000).max_document_bytes(49_000)).unwrap();
    check(fixture(50_000).max_document_bytes(51_000)).unwrap_err();
    check(fixture(50_000)).unwrap_err();
}
