//! Builds the HTTPS client under a `kube::Client`.
//!
//! kube's own TLS setup requires a process-wide rustls provider, and installs one or panics if there
//! is none. Enabling it would also override an application's choice of OpenSSL.

mod proxy;
mod tls;

use coordinator_core::BoxError;
use futures_util::FutureExt as _;
use hyper_timeout::TimeoutConnector;
use hyper_util::rt::TokioExecutor;
use kube::client::{Body, ConfigExt as _};
use kube::{Client, Config};
use tower::{ServiceBuilder, ServiceExt as _, service_fn};

use crate::credentials::Credentials;
use crate::identity;
use crate::transport::proxy::dialer;
use crate::transport::tls::Tls;
pub(crate) use crate::transport::tls::check_security;

/// Builds a client that never retries, because a write that got a 503 or 504 may have been applied.
/// This call is blocking.
pub(crate) fn client(config: &Config, credentials: Credentials) -> Result<Client, BoxError> {
    let issued = credentials.certificate();
    let identity = identity::load(&config.auth_info, issued.as_deref())?;
    let expires_at = issued.and_then(|certificate| certificate.expires_at);
    let tls = Tls::new(config, identity)?;

    let dialer = dialer(config.proxy_url.as_ref(), &tls)?;
    let mut connector = TimeoutConnector::new(service_fn(move |server| {
        let tls = tls.clone();
        let dialer = dialer.clone();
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

#[cfg(test)]
mod tests;
