//! Redis-specific hooks for the shared server scenarios.

use crate::redis_faults::kit::{
    Authority, ConnectError, SECRET, Sandbox, Store as _, Tested, wanted_client, with_client,
};
use crate::redis_faults::on_servers::ServerStore;
use crate::redis_faults::tls;

impl ServerStore for Sandbox {
    const OVERSIZED_PAYLOAD: usize = 257 * 1024 * 1024;

    const REJECTION_LEAVES_A_GAP: bool = true;

    fn each_with_payload_limit() -> impl Iterator<Item = Self> {
        Self::each()
    }

    fn urls(address: &str) -> Vec<String> {
        let url = format!("redis://:{SECRET}@{address}");
        vec![with_client(&url, wanted_client())]
    }

    fn plain_urls(address: &str) -> Vec<String> {
        vec![with_client(&format!("redis://{address}"), wanted_client())]
    }

    fn is_timeout(error: &ConnectError) -> bool {
        matches!(error, ConnectError::Unreachable { .. } | ConnectError::Unusable { .. })
    }

    async fn presenting(authority: &Authority) -> Tested<Option<(impl Sized, Vec<String>)>> {
        let own = (authority.ca().to_owned(), authority.key()?);
        let server = tls::Server::with(authority, own, false).await?;
        Ok(server.map(|server| {
            let urls = vec![tls::trusting(&server, authority, wanted_client())];
            (server, urls)
        }))
    }
}
