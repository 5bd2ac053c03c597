//! Connects the driver to the kit's TLS configuration.

use std::fmt::Display;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use coordinator_backend_kit::__private::TlsSettings;
use rustls::ClientConfig;
use tokio_postgres::tls::{MakeTlsConnect, TlsConnect};
use tokio_postgres_rustls::MakeRustlsConnect;

use super::socket::{HostAddress, SocketStream};
use crate::error::ConnectError;

type Rustls = <MakeRustlsConnect as MakeTlsConnect<SocketStream>>::TlsConnect;

/// Reads the certificates and the key for one connection, because they may have been rotated (P22).
pub(super) async fn load(settings: &TlsSettings) -> Result<ClientConfig, ConnectError> {
    match settings.clone().load().await {
        Ok(config) => config.map_err(unusable),
        Err(error) => {
            Err(ConnectError::Failed { doing: "read the credential files", source: error.into() })
        }
    }
}

pub(super) fn unusable(error: impl Display) -> ConnectError {
    ConnectError::Tls { host: "the server".to_owned(), reason: error.to_string() }
}

/// Performs the handshake once the server has agreed to use TLS.
pub(super) struct Connector {
    inner: Rustls,
    pub(super) was_used: Arc<AtomicBool>,
}

impl Connector {
    pub(super) fn new(
        mut config: ClientConfig,
        address: &HostAddress,
        is_direct_tls: bool,
    ) -> Self {
        if is_direct_tls {
            // With direct negotiation the server requires this ALPN protocol.
            config.alpn_protocols = vec![b"postgresql".to_vec()];
        }
        let name = match address {
            HostAddress::Tcp { name, .. } => name,
            HostAddress::Unix(_) => "",
        };
        let mut make = MakeRustlsConnect::new(config);
        let Ok(inner) = MakeTlsConnect::<SocketStream>::make_tls_connect(&mut make, name);
        Self { inner, was_used: Arc::default() }
    }
}

impl<S> TlsConnect<S> for Connector
where
    Rustls: TlsConnect<S>,
{
    type Stream = <Rustls as TlsConnect<S>>::Stream;
    type Error = <Rustls as TlsConnect<S>>::Error;
    type Future = <Rustls as TlsConnect<S>>::Future;

    fn connect(self, stream: S) -> Self::Future {
        #[cfg(feature = "sqlx")]
        if !sqlx_core::net::tls::available() {
            coordinator_backend_kit::__private::warn_that_sqlx_lacks_tls();
        }
        self.was_used.store(true, Ordering::Relaxed);
        self.inner.connect(stream)
    }
}
