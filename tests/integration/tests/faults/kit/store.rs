//! Store-specific behavior.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use coordinator_harness::Proxy;

use super::{Member, Tested};

/// The store-specific queries and faults that tests need. Each store's module implements this for
/// its sandbox, and runs the scenarios in `common` on it.
pub(crate) trait Store: Sized {
    /// A private server.
    type Server;

    /// The maximum number of requests allowed per 5 s when five members reconnect after an outage.
    const STORM: u64;

    /// Whether a best-effort subscriber receives the messages sent during a short disconnect.
    const BUS_CATCHES_UP: bool = false;

    /// Whether a renewal can use a new connection while an old one is unresponsive.
    const POOLS_RENEWALS: bool = false;

    /// Returns one sandbox per client library on the shared server, or none if there is no server.
    fn each() -> impl Iterator<Item = Self>;

    /// Like `each`, but also covers each kind of lease.
    fn each_kind_of_lease() -> impl Iterator<Item = Self> {
        Self::each()
    }

    /// Like `each`, but returns nothing if the store has no bus.
    fn each_with_bus() -> impl Iterator<Item = Self> {
        Self::each()
    }

    /// Like `each`, but with durable messages, covering each kind of cursor.
    fn each_durable() -> impl Iterator<Item = Self>;

    /// Like `each`, but each sandbox has a private server that persists acknowledged writes.
    async fn each_alone() -> Tested<Vec<(Self::Server, Self)>>;

    /// Returns the number of requests that a server has received since it started.
    async fn requests(server: &Self::Server) -> Tested<u64>;

    /// Makes a server read-only until it is promoted.
    async fn demote(server: &Self::Server) -> Tested;

    /// Returns whether the store detects a crash when the holder's connections close. If not, the
    /// lease is held until it expires.
    fn sees_deaths(&self) -> bool;

    /// Configures crash detection to cover [`LONG_TTL`](super::LONG_TTL), if the store supports it.
    fn with_long_ttl(self) -> Self {
        self
    }

    /// Waits until the store is able to detect this member's crash. Only called if
    /// [`Store::sees_deaths`] returns `true`.
    async fn until_death_is_detectable(&self, _member: &str) -> Tested {
        Ok(())
    }

    /// Makes notifications the only way to wake a queued waiter, if the store allows that. Call
    /// this method after a node has started.
    async fn disable_polling(&self) -> Tested {
        Ok(())
    }

    /// Suspends a member's process without blocking the other members.
    fn suspend(member: &mut Member) -> io::Result<Duration> {
        member.suspend()
    }

    /// Waits until exactly `wanted` processes are queued for leases in this sandbox.
    async fn until_waiting(&self, wanted: usize) -> Tested;

    /// Returns the holder of the sandbox's only lease.
    async fn holder(&self) -> Tested<String>;

    /// Closes all connections of this member, which must be the only client of this proxy.
    async fn disconnect(&self, _member: &str, proxy: &Proxy) -> Tested {
        proxy.close_all().await;
        Ok(())
    }

    /// Deletes this member's record.
    async fn forget(&self, member: &str) -> Tested;

    /// Returns the heartbeat count for each member incarnation.
    async fn heartbeats(&self) -> Tested<BTreeMap<String, i64>>;
}
