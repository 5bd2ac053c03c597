//! The store, as a test uses it: members connect to it, and faults of the server are set on it.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use coordinator_backend_kit::StoreAdapter;
use coordinator_core::rules::LEASE_RETENTION;
use coordinator_core::trust::MAX_TTL;
use coordinator_core::{Backend, Group, Key, MemberId, StoreId};

use crate::connection::Connection;
use crate::feed_queue::Limits;
use crate::history::Entry;
use crate::link::Link;
use crate::notifier::Subject;
use crate::observe::{Observed, Observer};
use crate::server::{Server, derive_seed};
use crate::settings::Settings;
use crate::store_data::{Replica, StoreData};

/// A store in memory, for any number of members in one process. Cheap to clone.
///
/// Create it inside the runtime that the members run in. It uses tokio's clock, so time is virtual
/// on a paused runtime. The documentation of the crate shows how to test with it.
#[derive(Debug, Clone)]
pub struct MemoryStore {
    server: Arc<Server>,
}

/// Builds a [`MemoryStore`] with other settings: see [`MemoryStore::builder`].
#[derive(Debug, Clone)]
pub struct MemoryStoreBuilder {
    settings: Settings,
}

impl MemoryStore {
    /// Creates a store with the default settings: see [`MemoryStore::builder`].
    #[expect(
        clippy::new_without_default,
        reason = "it reads the clock of the runtime that it is made in: that should be seen"
    )]
    pub fn new() -> Self {
        Self::builder().build()
    }

    /// Starts to build a store with other settings.
    pub fn builder() -> MemoryStoreBuilder {
        MemoryStoreBuilder {
            settings: Settings {
                name: StoreId::from("memory"),
                seed: 0,
                max_ttl: MAX_TTL,
                lease_retention: LEASE_RETENTION,
                trust_empty_store: false,
                history: 16 * 1024,
                observer: None,
                request_timeout: Duration::from_secs(5),
                payload_limit: None,
                feed_limits: Limits {
                    frames: 64 * 1024,
                    bytes: 64 * 1024 * 1024,
                },
            },
        }
    }

    /// Starts a process of a member. The backend has all five traits, the member's clock, an
    /// executor, and a seed for random choices. To connect again under the same name is another
    /// start of that member.
    pub fn connect(&self, name: impl Into<MemberId>) -> Backend {
        let name = name.into();
        let link = self.server.link(name.clone());
        let (process, count) = link.start();
        let seed = derive_seed(self.server.settings.seed, name.as_str(), count);
        let clock = link.clock.clone();
        let connection = Connection {
            server: self.server.clone(),
            link,
            process: process.clone(),
        };
        let parts = StoreAdapter::new(connection.clone(), self.server.clone());
        Backend {
            clock: Some(clock),
            executor: Some(process),
            seed: Some(seed),
            ..Backend::from_store(parts).with_bus(connection)
        }
    }

    /// The link of a member, on which its faults are set. The member need not have connected yet.
    pub fn link(&self, name: impl Into<MemberId>) -> Link {
        Link {
            state: self.server.link(name.into()),
            server: self.server.clone(),
        }
    }

    /// Stops the server. All requests are `Unavailable` and all feeds disconnected until
    /// [`MemoryStore::start`]. The data stays, and leases still expire.
    pub fn stop(&self) {
        self.server.set_stopped(true);
    }

    /// Starts the server again.
    pub fn start(&self) {
        self.server.set_stopped(false);
    }

    /// Restarts the server without a loss of data. All connections break, and can be made again.
    pub fn restart(&self) {
        self.stop();
        self.start();
    }

    /// Restarts the server without its data: leases, members, assignments and checkpoints are lost.
    /// Holders may still trust the lost leases, so the store grants nothing for one `max_ttl` (rule
    /// I2), unless [`MemoryStoreBuilder::trust_empty_store`] is set. The store identity changes.
    pub fn forget_everything(&self) {
        self.restart_with(StoreData::default());
    }

    /// Copies the current data of the store, as an asynchronous replica does.
    pub fn replica(&self) -> Replica {
        Replica(self.server.state.lock().data.clone())
    }

    /// Fails over to a replica. Everything written since the copy is lost, so the store has a new
    /// identity, and grants nothing for one `max_ttl` (rule I2). Its tokens still rise (rule K4).
    pub fn fail_over(&self, replica: Replica) {
        self.restart_with(replica.0);
    }

    fn restart_with(&self, data: StoreData) {
        self.stop();
        let trusted = self.server.settings.trust_empty_store;
        self.server.state.lock().replace_data(data, trusted);
        self.start();
    }

    /// Sets the store's wall clock forward. Leases expire earlier by this span. Holders allow for a
    /// small step only: it has to be shorter than their safety margin (rule A-STEP).
    pub fn step_forward(&self, span: Duration) {
        self.server.state.lock().clock.step_forward(span);
        self.on_clock_set();
    }

    /// Sets the store's wall clock back. Leases and members last longer, but at most one TTL from
    /// now (rule R3). Tokens still rise.
    pub fn step_back(&self, span: Duration) {
        self.server.state.lock().step_back(span);
        self.on_clock_set();
    }

    fn on_clock_set(&self) {
        let mut state = self.server.state.lock();
        state.wait_queues.recheck_all();
        state.notifier.notify_all();
    }

    /// Partitions the bus: no message passes between the two sides, in either direction, until
    /// [`MemoryStore::heal_partitions`]. All members stay connected, and notice only gaps.
    pub fn partition<N: AsRef<str>>(&self, one: &[N], other: &[N]) {
        let side = |names: &[N]| -> BTreeSet<MemberId> {
            names.iter().map(|name| name.as_ref().into()).collect()
        };
        self.server.bus.partition(side(one), side(other));
    }

    /// Ends all partitions of the bus.
    pub fn heal_partitions(&self) {
        self.server.bus.heal_partitions();
    }

    /// Deletes the records of a member, as somebody with access to the store's tables could. A
    /// missing record does not count as an end of the member (rule G7). Returns how many records
    /// there were.
    pub fn erase_member(&self, group: impl Into<Group>, id: impl Into<MemberId>) -> usize {
        let mut state = self.server.state.lock();
        state.data.group(&group.into()).erase(&id.into())
    }

    /// Ends a lease now, as an administrator may. Tokens still rise (rule K4). The holder may trust
    /// the lease for a while, so use this as a fault only. Returns whether there was a lease.
    pub fn expire_lease(&self, key: impl Into<Key>) -> bool {
        let key = key.into();
        let mut state = self.server.state.lock();
        let now = state.now();
        let expired = state.data.lease(&key).expire(now);
        state.wait_queues.recheck_all();
        state.notifier.notify(&Subject::Key(key));
        expired
    }

    /// How long the store still grants nothing after a data loss.
    pub fn quarantine(&self) -> Option<Duration> {
        self.server.state.lock().quarantine()
    }

    /// The true time since the store was created. Entries of the [`history`](Self::history) have
    /// times of the same kind.
    pub fn elapsed(&self) -> Duration {
        self.server.state.lock().clock.elapsed()
    }

    /// The events of the store, oldest first. [`MemoryStoreBuilder::history`] limits their number.
    pub fn history(&self) -> Vec<Entry> {
        self.server.state.lock().history.entries()
    }
}

impl MemoryStoreBuilder {
    /// Sets the name of the store. Different stores need different names. Default: `memory`.
    pub fn name(mut self, name: impl Into<StoreId>) -> Self {
        self.settings.name = name.into();
        self
    }

    /// Sets the seed of all random choices: delays, losses, and the seeds of the members. The same
    /// seed gives the same run on a paused runtime with one thread. Default: 0.
    pub fn seed(mut self, seed: u64) -> Self {
        self.settings.seed = seed;
        self
    }

    /// Sets the longest TTL that is granted. It is also the length of the quarantine after a data
    /// loss, because every lost lease has expired by then (rule I4). Default: 30 s. A shorter one
    /// makes tests of a data loss easier to follow.
    pub fn max_ttl(mut self, max_ttl: Duration) -> Self {
        self.settings.max_ttl = max_ttl;
        self
    }

    /// Sets how long the store remembers a released or expired lease (rule K3). Default: 2 minutes.
    /// Tokens keep rising with any value.
    pub fn lease_retention(mut self, retention: Duration) -> Self {
        self.settings.lease_retention = retention;
        self
    }

    /// Grants leases at once even after a data loss. This is unsafe on purpose: a lease may have
    /// two holders then. Default: false.
    pub fn trust_empty_store(mut self, trust: bool) -> Self {
        self.settings.trust_empty_store = trust;
        self
    }

    /// Sets how long a request waits for its reply before it ends as `Indeterminate`. Default: 5 s.
    pub fn request_timeout(mut self, timeout: Duration) -> Self {
        self.settings.request_timeout = timeout;
        self
    }

    /// Sets the largest payload that the bus accepts, in bytes. Default: no limit.
    pub fn payload_limit(mut self, bytes: usize) -> Self {
        self.settings.payload_limit = Some(bytes);
        self
    }

    /// Sets how many messages, and how many bytes, may wait for a slow subscriber. Beyond that the
    /// newest are dropped, and reported as a gap; a batch that reaches the limit of bytes is still
    /// accepted whole. Default: 65,536 messages, 64 MiB.
    pub fn feed_limit(mut self, messages: usize, bytes: usize) -> Self {
        self.settings.feed_limits.frames = messages.max(1);
        self.settings.feed_limits.bytes = bytes;
        self
    }

    /// Sets how many events [`MemoryStore::history`] keeps. Default: 16,384.
    pub fn history(mut self, entries: usize) -> Self {
        self.settings.history = entries;
        self
    }

    /// Calls `observer` at each event of the store, in their order, and before anything else
    /// happens. So a test can check what holds at that moment. The observer also sees events that
    /// the history leaves out: heartbeats, deleted lease records, and loads and saves of positions.
    ///
    /// The store is locked during the call. The observer must not call the store, nor wait for
    /// anything that does. [`Observed`] gives access to the state of the store.
    pub fn observer(mut self, observer: impl Fn(&Observed<'_>) + Send + Sync + 'static) -> Self {
        self.settings.observer = Some(Observer(Arc::new(observer)));
        self
    }

    /// Creates the store. Its time begins now.
    pub fn build(self) -> MemoryStore {
        MemoryStore {
            server: Arc::new(Server::new(self.settings)),
        }
    }
}
