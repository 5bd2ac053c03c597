//! Postgres-specific parameters for the shared server scenarios.

use crate::postgres_faults::kit::{Authority, ConnectError, SECRET, Sandbox, Store as _, Tested};
use crate::postgres_faults::on_servers::ServerStore;
use crate::postgres_faults::tls;

impl ServerStore for Sandbox {
    const OVERSIZED_PAYLOAD: usize = 100_000;

    const REJECTION_LEAVES_A_GAP: bool = false;

    fn each_with_payload_limit() -> impl Iterator<Item = Self> {
        Self::each().map(|sandbox| sandbox.with("spill", "never"))
    }

    fn urls(address: &str) -> Vec<String> {
        vec![format!("postgres://me:{SECRET}@{address}/db")]
    }

    fn plain_urls(address: &str) -> Vec<String> {
        vec![format!("postgres://me@{address}/db?sslmode=disable")]
    }

    fn is_timeout(error: &ConnectError) -> bool {
        matches!(error, ConnectError::TimedOut { .. })
    }

    async fn presenting(authority: &Authority) -> Tested<Option<(impl Sized, Vec<String>)>> {
        let server = tls::server((authority.ca().to_owned(), authority.key()?)).await?;
        let trusting = format!("sslmode=verify-ca&sslrootcert={}", authority.ca().display());
        Ok(server.map(|server| {
            let url = tls::url(&server, "localhost", &trusting);
            (server, vec![url])
        }))
    }
}
