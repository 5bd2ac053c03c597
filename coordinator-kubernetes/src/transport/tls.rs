//! Translates a kubeconfig's TLS settings into the kit's.

use std::sync::Arc;

use coordinator_backend_kit::__private::{
    CommonName, TlsData, TlsMode, TlsSettings, crypto_provider, record_protection,
};
use coordinator_core::BoxError;
use http::Uri;
use hyper_rustls::{FixedServerNameResolver, HttpsConnector, HttpsConnectorBuilder};
use kube::Config;
use rustls::ClientConfig;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::ServerName;
use tokio::task::spawn_blocking;

use crate::identity::Identity;

#[derive(Clone)]
pub(super) struct Tls {
    config: Arc<ClientConfig>,
    server_name: Option<ServerName<'static>>,
    /// The settings with a pod's `ca.crt`, which the cluster can rotate.
    reloadable: Option<TlsSettings>,
}

impl Tls {
    pub(super) fn new(config: &Config, identity: Option<Identity>) -> Result<Self, BoxError> {
        // The application's own kube clients panic if rustls has two providers to choose from.
        #[cfg(feature = "tls")]
        #[allow(deprecated, reason = "in rustls 0.23.48 and later")]
        drop(rustls::crypto::ring::default_provider().install_default());
        let provider = CryptoProvider::get_default().cloned().map_or_else(crypto_provider, Ok)?;

        let uses_tls = is_https(&config.cluster_url) || config.proxy_url.iter().any(is_https);
        let verifies = uses_tls && !config.accept_invalid_certs;
        let settings = TlsSettings {
            mode: if verifies { TlsMode::VerifyFull } else { TlsMode::Require },
            roots: config.root_cert.clone().map(TlsData::Der),
            common_name: CommonName::Unsupported,
            identity,
        };
        let verifier = settings
            .verifier(&provider)
            .map_err(|error| format!("`certificate-authority`: {}", error.reason))?;
        let client = settings
            .client_config_with(verifier, provider)
            .map_err(|error| format!("the client certificate is invalid: {error}"))?;

        let server_name = config
            .tls_server_name
            .clone()
            .map(ServerName::try_from)
            .transpose()
            .map_err(|_| "`tls-server-name` is invalid")?;
        let roots = config.root_cert_file.clone().map(TlsData::File);
        Ok(Self {
            config: Arc::new(client),
            server_name,
            reloadable: (verifies && roots.is_some()).then_some(TlsSettings { roots, ..settings }),
        })
    }

    /// Rereads the CA file. If that fails, the roots that were loaded at startup stay in use.
    pub(super) async fn reloaded(mut self) -> Self {
        let Some(settings) = self.reloadable.clone() else {
            return self;
        };
        let provider = self.config.crypto_provider().clone();
        match spawn_blocking(move || settings.verifier(&provider)).await {
            Ok(Ok(verifier)) => {
                let config = Arc::make_mut(&mut self.config);
                config.dangerous().set_certificate_verifier(verifier);
            }
            Ok(Err(error)) => tracing::warn!(%error, "cannot reload the cluster's CA certificate"),
            // The runtime is shutting down.
            Err(_) => {}
        }
        self
    }

    pub(super) fn over<C>(&self, connector: C) -> HttpsConnector<C> {
        let config = ClientConfig::clone(&self.config);
        let mut builder = HttpsConnectorBuilder::new().with_tls_config(config).https_or_http();
        if let Some(name) = self.server_name.clone() {
            builder = builder.with_server_name_resolver(FixedServerNameResolver::new(name));
        }
        builder.enable_http1().wrap_connector(connector)
    }
}

/// Rejects the settings with which `kubectl` would be more careful.
pub(crate) fn check_security(config: &Config, server: &Uri) -> Result<(), String> {
    let user = &config.auth_info;
    let has_ca = config.root_cert.is_some();
    if is_https(server) {
        if has_ca && config.accept_invalid_certs {
            let problem = "`insecure-skip-tls-verify` contradicts `certificate-authority`";
            return Err(format!("{problem}; remove one from the kubeconfig"));
        }
        return Ok(());
    }
    record_protection(TlsMode::Disable, "");
    let has_secret = user.token.is_some() || user.token_file.is_some() || user.password.is_some();
    let problem = if has_secret || user.exec.is_some() || user.auth_provider.is_some() {
        "the kubeconfig's credentials would go unencrypted to an `http://` server"
    } else if has_ca || user.client_key.is_some() || user.client_key_data.is_some() {
        "the kubeconfig's certificates can't be used with an `http://` server"
    } else {
        return Ok(());
    };
    Err(format!("{problem}; use `https://`, or remove them"))
}

fn is_https(url: &Uri) -> bool {
    url.scheme_str() == Some("https")
}
