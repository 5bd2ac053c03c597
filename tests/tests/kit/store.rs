//! What differs between the stores.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use coordinator_tests::servers::{Program, Proxy};

use super::Tested;

/// What a test needs to know of a store, and to do to it. Each test program implements this for its own store, and runs the
/// scenarios of `tests/tests/common_faults` on it.
pub(crate) trait Store: Sized {
    /// A private server.
    type Server;

    /// Five members that come back after an outage send fewer requests than this in 2 s.
    const STORM: u64;

    /// Places in the server that all tests share, one for each client that nodes may use. None without a server.
    fn each() -> impl Iterator<Item = Self>;

    /// The same, one for each kind of lease as well.
    fn each_kind_of_lease() -> impl Iterator<Item = Self> {
        Self::each()
    }

    /// The same, where messages are kept, one for each way to number them as well.
    fn each_durable() -> impl Iterator<Item = Self>;

    /// The same as `each`, each in a server of its own that keeps what it has acknowledged.
    async fn each_alone() -> Tested<Vec<(Self::Server, Self)>>;

    /// How many requests a server has had since it was started.
    async fn requests(server: &Self::Server) -> Tested<u64>;

    /// Makes a server read only, until it is promoted.
    async fn demote(server: &Self::Server) -> Tested;

    /// Whether the store learns of a holder's death from the end of its connections. If not, its lease lasts until its ttl has
    /// passed.
    fn sees_deaths(&self) -> bool;

    /// What a URL becomes for the member of this name.
    fn url_of(_member: &str, url: &str) -> String {
        url.to_owned()
    }

    /// Suspends the process of a member that uses this URL.
    fn suspend(program: &mut Program, _url: &str) -> io::Result<Duration> {
        program.suspend()
    }

    /// Waits until so many wait for leases here, no more and no fewer.
    async fn until_waiting(&self, wanted: usize) -> Tested;

    /// Who has the one lease here.
    async fn holder(&self) -> Tested<String>;

    /// Ends all connections of this member. Nobody else is behind this proxy.
    async fn disconnect(&self, _member: &str, proxy: &Proxy) -> Tested {
        proxy.close_all().await;
        Ok(())
    }

    /// Deletes the record of this member.
    async fn forget(&self, member: &str) -> Tested;

    /// How many heartbeats each life of a member has made.
    async fn heartbeats(&self) -> Tested<BTreeMap<String, i64>>;
}
