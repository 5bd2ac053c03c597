//! The common scenarios that need a server, and so do not apply to SQLite. The test binaries of Postgres and Redis
//! include this module. Their `kit` exports the backend's `Config` and `ConnectError`, and their `differences` implements
//! [`ServerStore`].

pub(crate) mod bus_cuts;
pub(crate) mod cut_off;
pub(crate) mod cuts;
mod demoted;
pub(crate) mod effects;
mod publishing;
mod refused;
mod shard_cuts;
mod waiters;

use crate::kit::{Authority, ConnectError, Tested};

/// The differences between the stores that run as a server.
pub(crate) trait ServerStore: Sized {
    /// The size of a payload that the places of `each_with_payload_limit` reject.
    const OVERSIZED_PAYLOAD: usize;

    /// Whether a rejected message uses up a sequence number, so that subscribers may get a gap for it.
    const REJECTION_LEAVES_A_GAP: bool;

    /// One place for each client library, whose bus limits the size of payloads.
    fn each_with_payload_limit() -> impl Iterator<Item = Self>;

    /// One URL for each client library that leads to this address, with the password `SECRET`.
    fn urls(address: &str) -> Vec<String>;

    /// The same without a password and without TLS, for a fake server.
    fn plain_urls(address: &str) -> Vec<String>;

    /// Whether this is the error for a server that accepts the connection and never answers.
    fn is_timeout(error: &ConnectError) -> bool;

    /// A server that presents the CA's own certificate, and for each client library a URL that trusts this CA. `None`
    /// if no server can be started.
    async fn presenting(authority: &Authority) -> Tested<Option<(impl Sized, Vec<String>)>>;
}
