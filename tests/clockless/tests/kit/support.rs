//! A store, and processes that call the backend traits directly.

use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

use coordinator_backend_kit::clockless::{ClocklessBackend, RecordName};
use coordinator_clockless_sim::store::{Connection, Fate, Server};
use coordinator_core::{
    Acquisition, AssignmentStore, Backend, Claim, ClaimId, Epoch, ErrorKind, FencingToken,
    Heartbeat, HeartbeatOutcome, Holder, Incarnation, Instance, Join, Joined, LockBackend,
    MembershipStore, Release, Renewal, Swap, Swapped,
};
use coordinator_memory::{Link, MemoryStore};
use tokio::time::sleep;

pub(crate) const SECOND: Duration = Duration::from_secs(1);
pub(crate) const TTL: Duration = Duration::from_secs(10);
pub(crate) const MAX_TTL: Duration = Duration::from_secs(30);
pub(crate) const HOUR_MILLIS: i64 = 3_600_000;

pub(crate) struct World {
    pub(crate) server: Server,
    machines: MemoryStore,
    processes: Cell<u64>,
}

impl World {
    pub(crate) fn new() -> Self {
        Self { server: Server::default(), machines: MemoryStore::new(), processes: Cell::new(0) }
    }

    pub(crate) async fn with_two() -> (Self, Process, Process) {
        let world = Self::new();
        let (x, y) = (world.start(0).await, world.start(0).await);
        (world, x, y)
    }

    /// Starts a process whose wall clock is off by `hours`.
    pub(crate) async fn start(&self, hours: i64) -> Process {
        self.start_with(hours, |kit| kit).await
    }

    pub(crate) async fn start_with(
        &self,
        hours: i64,
        configure: fn(ClocklessBackend) -> ClocklessBackend,
    ) -> Process {
        let number = self.processes.replace(self.processes.get() + 1);
        let machine = self.machines.link(format!("p{number}"));
        machine.wall_step(hours * HOUR_MILLIS);
        let name = machine.name().clone();
        let base = Backend { bus: None, ..self.machines.connect(name.clone()) };
        let kit = ClocklessBackend::new("test").trust_empty_store(number == 0).based_on(base);
        let connection = Connection::new(&self.server, number);
        let backend = configure(kit).connect(connection.clone()).await.unwrap();
        settle().await;
        let instance = Instance::from_random(u128::from(number) + 1);
        Process {
            locks: backend.locks.clone().unwrap(),
            members: backend.members.clone().unwrap(),
            assignments: backend.assignments.clone().unwrap(),
            claim: Claim::new("k".into(), name.clone(), instance, ClaimId::new(1), TTL),
            join: Join::new("g".into(), name, instance, TTL),
            backend,
            connection,
            machine,
        }
    }
}

/// Every process uses the lease `k`, the group `g` and the keyspace `s`.
pub(crate) struct Process {
    pub(crate) backend: Backend,
    pub(crate) locks: Arc<dyn LockBackend>,
    pub(crate) members: Arc<dyn MembershipStore>,
    pub(crate) assignments: Arc<dyn AssignmentStore>,
    pub(crate) connection: Connection,
    pub(crate) machine: Link,
    pub(crate) claim: Claim,
    pub(crate) join: Join,
}

impl Process {
    pub(crate) fn delay_next_swap(&self, prefix: &'static str, delay: Duration) {
        self.connection.configure(|it| it.next_swap = Some((prefix, Fate::Delayed(delay))));
    }

    /// Stops the watch and the janitor. Calls from the test still run.
    pub(crate) fn stop_background(&self) {
        self.machine.pause();
    }

    pub(crate) async fn acquire(&self) -> Result<Acquisition, ErrorKind> {
        self.locks.acquire(&self.claim).await.map_err(|it| it.kind())
    }

    pub(crate) async fn granted(&self) -> FencingToken {
        let result = self.acquire().await;
        let Ok(Acquisition::Granted(token)) = result else { panic!("{result:?}") };
        settle().await;
        token
    }

    pub(crate) async fn blocked(&self) -> Holder {
        let result = self.acquire().await;
        let Ok(Acquisition::HeldBy(holder)) = result else { panic!("{result:?}") };
        holder
    }

    pub(crate) async fn quarantined(&self) -> Duration {
        let result = self.acquire().await;
        let Err(ErrorKind::Quarantined { ends_within }) = result else { panic!("{result:?}") };
        ends_within
    }

    pub(crate) async fn renew(&self, token: FencingToken) -> Renewal {
        self.locks.renew(&self.claim, token).await.unwrap()
    }

    pub(crate) async fn release(&self, token: FencingToken) {
        let released = self.locks.release(&self.claim, token, None).await;
        assert_eq!(released.unwrap(), Release::Released);
        settle().await;
    }

    pub(crate) async fn joined(&self) -> Incarnation {
        let joined = self.members.join(&self.join).await;
        let Ok(Joined::Member { incarnation, .. }) = joined else { panic!("{joined:?}") };
        settle().await;
        incarnation
    }

    pub(crate) async fn heartbeat(&self, incarnation: Incarnation, beat: u64) -> HeartbeatOutcome {
        let beat = Heartbeat::new("g".into(), self.join.id.clone(), incarnation, beat, TTL);
        self.members.heartbeat(&beat).await.unwrap()
    }

    pub(crate) async fn swap(&self, edit: impl FnOnce(&mut Swap)) -> Result<Swapped, ErrorKind> {
        let mut swap = Swap::new("g".into(), "s".into(), FencingToken::new(1), "plan".into());
        edit(&mut swap);
        self.assignments.swap(&swap).await.map_err(|it| it.kind())
    }

    pub(crate) async fn epoch(&self) -> Result<Option<Epoch>, ErrorKind> {
        let loaded = self.assignments.load(&"g".into(), &"s".into()).await;
        Ok(loaded.map_err(|it| it.kind())?.map(|it| it.epoch))
    }
}

pub(crate) fn lease() -> RecordName {
    RecordName::of_lease(&"k".into())
}

/// Lets the watches deliver their events. Virtual time only advances once every task is idle.
pub(crate) async fn settle() {
    sleep(Duration::from_millis(1)).await;
}
