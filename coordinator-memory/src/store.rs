//! The public store handle and its builder.
//!
//! Server-side faults exercise the quarantine (I2, I4), token ordering (K3, K4), clock steps
//! (A-STEP, R3) and missing member records (G7).

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use coordinator_backend_kit::StoreAdapter;
use coordinator_core::rules::LEASE_RETENTION;
use coordinator_core::{Backend, Group, Key, MAX_TTL, MemberId, Moment, QuarantineCause, StoreId};

use crate::connection::Connection;
use crate::feed_queue::Limits;
use crate::history::Entry;
use crate::link::Link;
use crate::notifier::Subject;
use crate::observe::{Observed, Observer};
use crate::server::{Server, derive_seed};
use crate::settings::Settings;
use crate::store_data::{Replica, StoreData};
use crate::time::WALL_CLOCK_START;
use crate::witness::Witness;

/// An in-memory store for any number of members in one process. Cheap to clone.
///
/// Create it inside the runtime that runs the members. It uses Tokio's clock, so time is virtual on
/// a paused runtime. See the [crate documentation](crate) for examples.
#[derive(Debug, Clone)]
pub struct MemoryStore {
    server: Arc<Server>,
}

/// A builder for [`MemoryStore`], created by [`MemoryStore::builder`].
#[derive(Debug, Clone)]
pub struct MemoryStoreBuilder {
    settings: Settings,
}

impl MemoryStore {
    /// Creates a store with the default settings. Use [`MemoryStore::builder`] to customize them.
    #[expect(
        clippy::new_without_default,
        reason = "construction reads the current runtime's clock, so it should be explicit"
    )]
    pub fn new() -> Self {
        Self::builder().build()
    }

    /// Returns a builder for a store with custom settings.
    pub fn builder() -> MemoryStoreBuilder {
        MemoryStoreBuilder {
            settings: Settings {
                name: StoreId::from("memory"),
                seed: 0,
                start_time: WALL_CLOCK_START,
                max_ttl: MAX_TTL,
                lease_retention: LEASE_RETENTION,
                retention: Duration::from_hours(24),
                trust_empty_store: false,
                history: 16 * 1024,
                observer: None,
                request_timeout: Duration::from_secs(5),
                payload_limit: None,
                feed_limits: Limits { frames: 64 * 1024, bytes: 64 * 1024 * 1024 },
            },
        }
    }

    /// Starts a simulated process for a member and returns its backend.
    ///
    /// The backend includes all five traits, the member's clock, an executor and a random seed.
    /// Connecting again with the same name starts another process for that member.
    pub fn connect(&self, name: impl Into<MemberId>) -> Backend {
        self.connect_as(&name.into(), false)
    }

    /// Like [`connect`](Self::connect), but with a durable bus, as with `durable=true` on Postgres.
    ///
    /// The member's messages are stored for the [`retention`](MemoryStoreBuilder::retention) period,
    /// and it can subscribe from a cursor or from the oldest message. It still exchanges messages
    /// with members that aren't durable, but theirs aren't stored.
    ///
    /// A durable subscriber reads stored messages from the log. It catches up after a disconnect,
    /// and partitions and faults that drop, repeat or reorder messages don't affect it. To cause a
    /// gap, call [`expire_messages`](Self::expire_messages).
    pub fn connect_durable(&self, name: impl Into<MemberId>) -> Backend {
        self.connect_as(&name.into(), true)
    }

    // This isn't generic, so that the caller's crate doesn't compile the whole backend.
    fn connect_as(&self, name: &MemberId, is_durable: bool) -> Backend {
        let link = self.server.link(name.clone());
        let (process, count) = link.start();
        let seed = derive_seed(self.server.settings.seed, name.as_str(), count);
        let clock = link.clock.clone();
        let witness = Arc::new(Witness::new(link.clone(), process.clone()));
        self.server.add_witness(&witness);
        let connection = Connection {
            witness,
            server: self.server.clone(),
            link,
            process: process.clone(),
            is_durable,
            stored_topics: Arc::default(),
        };
        let parts = StoreAdapter::new(connection.clone(), self.server.clone());
        Backend {
            clock: Some(clock),
            executor: Some(Arc::new(process.executor())),
            seed: Some(seed),
            ..Backend::from_store(parts).with_bus(connection)
        }
    }

    /// Returns the handle for injecting a member's faults. You can call this before the member
    /// connects.
    pub fn link(&self, name: impl Into<MemberId>) -> Link {
        Link { state: self.server.link(name.into()), server: self.server.clone() }
    }

    /// Stops the server. Requests fail with `Unavailable` and feeds are disconnected until
    /// [`MemoryStore::start`] is called. Data is preserved, and leases continue to expire.
    pub fn stop(&self) {
        self.server.set_stopped(true);
    }

    /// Starts the server again.
    pub fn start(&self) {
        self.server.set_stopped(false);
    }

    /// Restarts the server, dropping all connections but preserving its data.
    pub fn restart(&self) {
        self.stop();
        self.start();
    }

    /// Restarts the server with no data and a new identity.
    ///
    /// Holders may still be relying on the lost leases, so the store grants no new ones for
    /// `max_ttl`, unless [`MemoryStoreBuilder::trust_empty_store`] is set.
    pub fn forget_everything(&self) {
        self.restart_with(StoreData::default(), QuarantineCause::Empty);
    }

    /// Takes a snapshot of the store's data to simulate an asynchronous replica.
    pub fn replica(&self) -> Replica {
        Replica(self.server.state.lock().data.clone())
    }

    /// Fails over to a replica, losing all writes since the snapshot. The store gets a new identity
    /// and grants no new leases for `max_ttl`. Fencing tokens keep increasing.
    ///
    /// If the replica carries the [lossless promise](coordinator_core::StoreChange::Lossless), the
    /// quarantine lasts 2 s, unless a process finds that one of its writes is missing. Members that
    /// are paused or cut off only check with their next request. To simulate a restart or failover
    /// that keeps the promise, call `store.fail_over(store.replica())`.
    pub fn fail_over(&self, replica: Replica) {
        self.restart_with(replica.0, QuarantineCause::ServerChanged);
    }

    fn restart_with(&self, data: StoreData, cause: QuarantineCause) {
        self.stop();
        let cause = if self.server.settings.trust_empty_store { None } else { Some(cause) };
        self.server.state.lock().replace_data(data, cause);
        self.start();
        self.server.check_for_lost_writes();
    }

    /// Moves the date forward for schedules, without waiting and without affecting any lease or
    /// timer. Members notice within 2 s.
    ///
    /// As after an outage, a schedule only runs for the latest due time that has passed. To see
    /// every run, skip one period at a time. Durable messages also age by `duration`.
    pub fn skip_ahead(&self, duration: Duration) {
        self.server.skip_ahead(duration);
    }

    /// Steps the store's wall clock forward, which makes leases expire early. Mutual exclusion only
    /// holds if the step is smaller than the holders' safety margin.
    pub fn step_forward(&self, duration: Duration) {
        self.server.state.lock().clock.step_forward(duration);
        self.on_clock_set();
    }

    /// Steps the store's wall clock back. This extends leases and memberships, but never beyond one
    /// TTL from now. Fencing tokens keep increasing.
    pub fn step_back(&self, duration: Duration) {
        self.server.state.lock().step_back(duration);
        self.on_clock_set();
    }

    fn on_clock_set(&self) {
        let mut state = self.server.state.lock();
        state.wait_queues.recheck_all();
        state.notifier.notify_all();
        self.server.changes.notify();
    }

    /// Blocks bus messages between two sets of members until [`MemoryStore::heal_partitions`] is
    /// called. Members stay connected and only see gaps.
    pub fn partition<N: AsRef<str>>(&self, one: &[N], other: &[N]) {
        let side = |names: &[N]| -> BTreeSet<MemberId> {
            names.iter().map(|name| name.as_ref().into()).collect()
        };
        self.server.bus.partition(side(one), side(other));
    }

    /// Removes all bus partitions.
    pub fn heal_partitions(&self) {
        self.server.bus.heal_partitions();
    }

    /// Deletes a member's records, simulating a manual edit, and returns how many there were.
    /// Coordinator doesn't treat a missing record as proof that the member has stopped.
    pub fn erase_member(&self, group: impl Into<Group>, id: impl Into<MemberId>) -> usize {
        self.server.state.lock().data.group(&group.into()).erase(&id.into())
    }

    /// Force-expires a lease and returns whether there was one.
    ///
    /// The holder may keep acting on the lease for a while, so use this only for fault injection.
    /// Fencing tokens keep increasing.
    pub fn expire_lease(&self, key: impl Into<Key>) -> bool {
        let key = key.into();
        let mut state = self.server.state.lock();
        let now = state.now();
        let expired = state.data.lease(&key).expire(now);
        state.wait_queues.recheck_all();
        state.notifier.notify(&Subject::Key(key));
        expired
    }

    /// Deletes all durable messages, as if their retention period had passed. A subscriber that
    /// hasn't received them gets a gap, as does one that resumes from an earlier cursor.
    pub fn expire_messages(&self) {
        self.server.state.lock().sweep_log(Duration::ZERO);
    }

    /// Returns the remaining quarantine time after data loss, if any.
    pub fn quarantine(&self) -> Option<Duration> {
        self.server.state.lock().quarantine()
    }

    /// Returns the time since the store was created, on the same clock as
    /// [`history`](Self::history) entries. Injected clock faults don't affect it.
    pub fn elapsed(&self) -> Duration {
        self.server.state.lock().clock.elapsed()
    }

    /// Returns recent events, oldest first. [`MemoryStoreBuilder::history`] sets how many are kept.
    pub fn history(&self) -> Vec<Entry> {
        self.server.state.lock().history.entries()
    }
}

impl MemoryStoreBuilder {
    /// Sets the name of the store. Different stores need different names. Default: `memory`.
    ///
    /// To call `fence` with this store's leases in a test, start the name with `memory-`.
    pub fn name(mut self, name: impl Into<StoreId>) -> Self {
        self.settings.name = name.into();
        self
    }

    /// Sets the random seed for delays, losses and per-member seeds. Runs are reproducible on a
    /// paused, single-threaded runtime. Default: 0.
    pub fn seed(mut self, seed: u64) -> Self {
        self.settings.seed = seed;
        self
    }

    /// Sets the initial date and time of the store and all its members. Schedules follow this clock.
    /// Default: 2023-11-14 22:13:20 UTC, so that runs are reproducible.
    ///
    /// Pass `SystemTime::now()` for the real date, or a timestamp from `chrono` or `time`. Convert a
    /// `jiff` timestamp with `SystemTime::try_from` first. Dates before 1970 are treated as the Unix
    /// epoch.
    pub fn start_time(mut self, time: impl Into<SystemTime>) -> Self {
        let since_epoch = time.into().duration_since(UNIX_EPOCH).unwrap_or_default();
        self.settings.start_time = Moment::since_origin(since_epoch);
        self
    }

    /// Sets the maximum TTL. Default: 30 s.
    ///
    /// This is also the length of the quarantine after data loss, since all lost leases expire
    /// within this time. Lower it to keep data-loss tests short.
    pub fn max_ttl(mut self, max_ttl: Duration) -> Self {
        self.settings.max_ttl = max_ttl;
        self
    }

    /// Sets how long released and expired leases are retained. Fencing tokens keep increasing
    /// regardless. Default: 2 minutes.
    pub fn lease_retention(mut self, retention: Duration) -> Self {
        self.settings.lease_retention = retention;
        self
    }

    /// Sets how long [durable messages](MemoryStore::connect_durable) are kept. Default: 24 hours.
    pub fn retention(mut self, retention: Duration) -> Self {
        self.settings.retention = retention;
        self
    }

    /// Skips the quarantine after data loss. This is deliberately unsafe, and can give a lease two
    /// holders. Default: false.
    pub fn trust_empty_store(mut self, trust: bool) -> Self {
        self.settings.trust_empty_store = trust;
        self
    }

    /// Sets how long a request waits for a reply before failing with `Indeterminate`. Default: 5 s.
    pub fn request_timeout(mut self, timeout: Duration) -> Self {
        self.settings.request_timeout = timeout;
        self
    }

    /// Sets the largest payload that the bus accepts, in bytes. Default: no limit.
    pub fn payload_limit(mut self, bytes: usize) -> Self {
        self.settings.payload_limit = Some(bytes);
        self
    }

    /// Sets how many messages and bytes are buffered for a slow subscriber. Further messages are
    /// dropped and reported as a gap. The batch that crosses the byte limit is still accepted in
    /// full. Default: 65,536 messages, 64 MiB.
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

    /// Calls `observer` synchronously on every event, so a test can check invariants at that exact
    /// point. The observer also sees events that the history omits: heartbeats, lease record
    /// deletions, and checkpoint loads and saves.
    ///
    /// The store is locked during the call, so the observer must not call the store or wait for
    /// anything that does. Use [`Observed`] to read the store's state instead.
    pub fn observer(mut self, observer: impl Fn(&Observed<'_>) + Send + Sync + 'static) -> Self {
        self.settings.observer = Some(Observer(Arc::new(observer)));
        self
    }

    /// Creates the store and starts its clock.
    pub fn build(self) -> MemoryStore {
        MemoryStore { server: Arc::new(Server::new(self.settings)) }
    }
}
