//! The parts of the common scenarios on servers that are particular to Redis.

use crate::kit::{
    Authority, ConnectError, SECRET, Sandbox, Store as _, Tested, wanted_clients, with_client,
};
use crate::on_servers::ServerStore;
use crate::tls;

impl ServerStore for Sandbox {
    const OVERSIZED_PAYLOAD: usize = 257 * 1024 * 1024;

    const REJECTION_LEAVES_A_GAP: bool = true;

    fn each_with_payload_limit() -> impl Iterator<Item = Self> {
        Self::each()
    }

    fn urls(address: &str) -> Vec<String> {
        for_each_client(&format!("redis://:{SECRET}@{address}"))
    }

    fn plain_urls(address: &str) -> Vec<String> {
        for_each_client(&format!("redis://{address}"))
    }

    fn is_timeout(error: &ConnectError) -> bool {
        matches!(
            error,
            ConnectError::Unreachable { .. } | ConnectError::Unusable { .. }
        )
    }

    async fn presenting(authority: &Authority) -> Tested<Option<(impl Sized, Vec<String>)>> {
        let own = (authority.ca().to_owned(), authority.key()?);
        let server = tls::Server::with(authority, own, false).await?;
        Ok(server.map(|server| {
            let url = |client| tls::trusting(&server, authority, client);
            let urls = wanted_clients().into_iter().map(url).collect();
            (server, urls)
        }))
    }
}

fn for_each_client(url: &str) -> Vec<String> {
    let clients = wanted_clients().into_iter();
    clients.map(|client| with_client(url, client)).collect()
}
