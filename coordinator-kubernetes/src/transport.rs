//! Builds the HTTPS client under a `kube::Client`.
//!
//! kube's own TLS setup requires a process-wide rustls provider, and installs one or panics if there
//! is none. Enabling it would also override an application's choice of OpenSSL.

use std::path::PathBuf;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use coordinator_backend_kit::__private::{
    TlsVerification, crypto_provider, server_verifier, verifier_with_roots,
};
use coordinator_backend_kit::root_certificates;
use coordinator_core::BoxError;
use futures_util::FutureExt as _;
use http::Uri;
use hyper_rustls::{
    FixedServerNameResolver, HttpsConnector, HttpsConnectorBuilder, MaybeHttpsStream,
};
use hyper_timeout::TimeoutConnector;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::client::legacy::connect::proxy::{SocksV5, Tunnel};
use hyper_util::rt::{TokioExecutor, TokioIo};
use kube::client::{Body, ConfigExt as _};
use kube::{Client, Config};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, RootCertStore};
use tokio::net::TcpStream;
use tokio::task::spawn_blocking;
use tower::util::BoxCloneSyncService;
use tower::{ServiceBuilder, ServiceExt as _, service_fn};

use crate::credentials::Credentials;
use crate::identity::Identity;

/// Opens a byte stream to the API server, either directly or through a proxy.
type Dialer = BoxCloneSyncService<Uri, MaybeHttpsStream<TokioIo<TcpStream>>, BoxError>;

/// Builds a client that never retries, because a write that got a 503 or 504 may have been applied.
/// This call is blocking.
pub(crate) fn client(config: &Config, credentials: Credentials) -> Result<Client, BoxError> {
    let identity = Identity::load(&config.auth_info, credentials.certificate().as_deref())?;
    let expires_at = identity.as_ref().and_then(|it| it.expires_at);
    let tls = Tls::new(config, identity)?;
    let dialer = dialer(config.proxy_url.as_ref(), &tls)?;
    let mut connector = TimeoutConnector::new(service_fn(move |server| {
        let (tls, dialer) = (tls.clone(), dialer.clone());
        let connect = |tls: Tls| tls.over(dialer).oneshot(server);
        tls.reloaded().then(connect).boxed()
    }));
    connector.set_connect_timeout(config.connect_timeout);
    connector.set_read_timeout(config.read_timeout);
    connector.set_write_timeout(config.write_timeout);
    let pool = hyper_util::client::legacy::Builder::new(TokioExecutor::new());
    let service = ServiceBuilder::new()
        .layer(config.base_uri_layer())
        .map_request(move |request| credentials.authorize(request))
        .layer(config.extra_headers_layer()?)
        .map_err(BoxError::from)
        .service(pool.build::<_, Body>(connector));
    Ok(Client::new(service, &config.default_namespace).with_valid_until(expires_at))
}

fn dialer(proxy: Option<&Uri>, tls: &Tls) -> Result<Dialer, BoxError> {
    let mut tcp = HttpConnector::new();
    tcp.enforce_http(false);
    let direct = tcp.clone().map_response(MaybeHttpsStream::Http);
    let direct = Dialer::new(direct.map_err(BoxError::from));
    let Some(proxy) = proxy else {
        return Ok(direct);
    };
    match proxy.scheme_str() {
        Some("http" | "https") => {
            let mut tunnel = Tunnel::new(proxy.clone(), tls.over(tcp));
            if let Some((login, _)) = proxy.authority().and_then(|it| it.as_str().split_once('@')) {
                tunnel = tunnel.with_auth(format!("Basic {}", STANDARD.encode(login)).try_into()?);
            }
            Ok(Dialer::new(tunnel.map_err(BoxError::from)))
        }
        Some("socks5") => {
            let socks = SocksV5::new(proxy.clone(), direct);
            Ok(Dialer::new(socks.map_err(BoxError::from)))
        }
        // The URL can contain a password, so don't quote it.
        _ => Err("unsupported proxy; use an HTTP, HTTPS or SOCKS5 proxy".into()),
    }
}

#[derive(Clone)]
struct Tls {
    config: Arc<ClientConfig>,
    server_name: Option<ServerName<'static>>,
    /// A pod's `ca.crt`, which the cluster can rotate.
    roots_file: Option<PathBuf>,
}

impl Tls {
    fn new(config: &Config, identity: Option<Identity>) -> Result<Self, BoxError> {
        // The application's own kube clients panic if rustls has two providers to choose from.
        #[cfg(feature = "tls")]
        #[allow(deprecated, reason = "in rustls 0.23.48 and later")]
        drop(rustls::crypto::ring::default_provider().install_default());
        let installed = CryptoProvider::get_default().cloned();
        let provider = installed.map_or_else(crypto_provider, Ok)?;
        let verifier = if config.accept_invalid_certs {
            server_verifier(None, TlsVerification::None, &provider)?
        } else {
            verifier_with_roots(roots(config)?, TlsVerification::Full, &provider)
        };
        let builder = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()?
            .dangerous()
            .with_custom_certificate_verifier(verifier);
        let client = match identity {
            Some(identity) => builder.with_client_auth_cert(identity.chain, identity.key)?,
            None => builder.with_no_client_auth(),
        };
        let name = config.tls_server_name.clone().map(ServerName::try_from);
        let roots_file = config.root_cert_file.clone();
        Ok(Self {
            config: Arc::new(client),
            server_name: name.transpose().or(Err("`tls-server-name` is invalid"))?,
            roots_file: roots_file.filter(|_| !config.accept_invalid_certs),
        })
    }

    /// Rereads the CA file. If that fails, the roots that were loaded at startup stay in use.
    async fn reloaded(mut self) -> Self {
        let Some(path) = self.roots_file.clone() else {
            return self;
        };
        match spawn_blocking(move || root_certificates(Some(&path))).await {
            Ok(Ok(roots)) => {
                let provider = self.config.crypto_provider();
                let verifier = verifier_with_roots(roots, TlsVerification::Full, provider);
                let config = Arc::make_mut(&mut self.config);
                config.dangerous().set_certificate_verifier(verifier);
            }
            Ok(Err(error)) => tracing::warn!(%error, "cannot reload the cluster's CA certificate"),
            // The runtime is shutting down.
            Err(_) => {}
        }
        self
    }

    fn over<C>(&self, connector: C) -> HttpsConnector<C> {
        let config = ClientConfig::clone(&self.config);
        let builder = HttpsConnectorBuilder::new().with_tls_config(config);
        let mut builder = builder.https_or_http();
        if let Some(name) = self.server_name.clone() {
            builder = builder.with_server_name_resolver(FixedServerNameResolver::new(name));
        }
        builder.enable_http1().wrap_connector(connector)
    }
}

/// Returns the cluster's CA certificates, or the system's if it has none.
fn roots(config: &Config) -> Result<RootCertStore, BoxError> {
    let Some(certificates) = &config.root_cert else {
        return Ok(root_certificates(None)?);
    };
    let mut roots = RootCertStore::empty();
    for certificate in certificates {
        let added = roots.add(certificate.as_slice().into());
        added.map_err(|error| format!("`certificate-authority` is invalid: {error}"))?;
    }
    Ok(roots)
}

#[cfg(test)]
mod tests;
