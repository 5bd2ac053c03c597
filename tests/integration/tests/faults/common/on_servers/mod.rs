//! Shared scenarios that need a server and therefore don't apply to SQLite. The Postgres and Redis
//! modules include this one. In each, `kit` exports the backend's `Config` and `ConnectError`, and
//! `differences` implements [`ServerStore`].

pub(crate) mod bus_cuts;
pub(crate) mod cut_off;
pub(crate) mod cuts;
mod demoted;
pub(crate) mod effects;
mod publishing;
mod refused;
mod runtimes;
mod shard_cuts;
mod shutdown;
mod waiters;

use super::kit::{self, Authority, ConnectError, Tested};
use super::{common, errors};

/// Store-specific behavior for Postgres and Redis.
pub(crate) trait ServerStore: Sized {
    /// A payload size that exceeds the limit in `each_with_payload_limit`.
    const OVERSIZED_PAYLOAD: usize;

    /// Whether a rejected message uses up a sequence number, in which case subscribers may see a
    /// gap.
    const REJECTION_LEAVES_A_GAP: bool;

    /// Returns one sandbox per client library, with a bus that limits payload size.
    fn each_with_payload_limit() -> impl Iterator<Item = Self>;

    /// Returns one URL per client library for this address, with the password `SECRET`.
    fn urls(address: &str) -> Vec<String>;

    /// Like `urls`, but without a password or TLS, for a fake server.
    fn plain_urls(address: &str) -> Vec<String>;

    /// Returns whether the error means that the server accepted the connection but never responded.
    fn is_timeout(error: &ConnectError) -> bool;

    /// Starts a server that presents the CA's own certificate. Returns the server and, for each
    /// client library, a URL configured to trust the CA. Returns `None` if no server can be
    /// started.
    async fn presenting(authority: &Authority) -> Tested<Option<(impl Sized, Vec<String>)>>;
}
