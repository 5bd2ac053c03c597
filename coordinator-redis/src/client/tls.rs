//! The rustls configuration shared by all client libraries.
//!
//! Files are reloaded for each new connection.

use std::sync::{Arc, OnceLock};

use coordinator_backend_kit::__private::{TlsMode, TlsSettings, crypto_provider};
use coordinator_backend_kit::{TlsFile, TlsFileError};
use coordinator_core::BoxError;
use rustls::ClientConfig;
use rustls::client::danger::ServerCertVerifier;

use crate::error::ConnectError;

/// Builds TLS configurations for an endpoint.
pub(super) struct TlsSource {
    options: TlsSettings,
    /// Caches the verifier when there is no `ca` file, because parsing the system roots is
    /// expensive.
    fixed_verifier: OnceLock<Arc<dyn ServerCertVerifier>>,
}

impl TlsSource {
    pub(super) fn new(options: TlsSettings) -> Self {
        if options.mode == TlsMode::Require {
            tracing::warn!(
                "`tls_verify=none`: anyone on the network path can impersonate the Redis server"
            );
        }
        Self { options, fixed_verifier: OnceLock::new() }
    }

    /// Builds a configuration from the current files. Performs blocking I/O.
    pub(super) fn load(&self) -> Result<Arc<ClientConfig>, ConnectError> {
        let config = self.build().map_err(|error| match error.downcast() {
            Ok(error) => bad_file(*error),
            Err(error) => ConnectError::bad_setting("rediss", "TLS", error),
        })?;
        Ok(Arc::new(config))
    }

    fn build(&self) -> Result<ClientConfig, BoxError> {
        let provider = crypto_provider()?;
        let verifier = match self.fixed_verifier.get() {
            Some(cached) => cached.clone(),
            None => self.options.verifier(&provider)?,
        };
        if self.options.roots.is_none() {
            self.fixed_verifier.get_or_init(|| verifier.clone());
        }
        self.options.client_config_with(verifier, provider)
    }
}

fn bad_file(error: TlsFileError) -> ConnectError {
    let setting = match error.file {
        TlsFile::Roots => "ca",
        TlsFile::Certificate => "cert",
        TlsFile::Key => "key",
    };
    ConnectError::bad_setting(setting, error.path.display(), error.reason)
}

const CERTIFICATE_REQUIRED: &str =
    "the server requires a client certificate, so set `cert=` and `key=`";
const CERTIFICATE_REJECTED: &str =
    "the server rejected the client certificate, so check the `cert=` and `key=` files";

/// TLS error fragments and the advice for each; the first match wins. The client libraries expose
/// these errors only as strings, sometimes in `Debug` format.
const ADVICE: [(&[&str], &str); 10] = [
    (&["CertificateRequired", "certificate required"], CERTIFICATE_REQUIRED),
    (
        &[
            "UnknownCA",
            "BadCertificate",
            "CertificateExpired",
            "CertificateRevoked",
            "CertificateUnknown",
            "UnsupportedCertificate",
            "DecryptError",
        ],
        CERTIFICATE_REJECTED,
    ),
    (
        &["CaUsedAsEndEntity"],
        "the server's certificate is a CA certificate, probably self-signed, so set `ca=` to \
         a copy of it or reissue it with `CA:FALSE`",
    ),
    (
        &["UnsupportedCertVersion"],
        "to use an X.509 v1 certificate, set `ca=` to a copy of it, or reissue it with a \
         subject alternative name",
    ),
    (
        &["UnknownIssuer", "BadSignature"],
        "set `ca=` to the issuer's certificate, or accept an untrusted issuer with \
         `tls_verify=none`",
    ),
    (
        &["NotValidForName", "not valid for name"],
        "connect using a hostname listed in the certificate, or skip the hostname check with \
         `tls_verify=ca`",
    ),
    (
        &["Expired", "NotValidYet", "expired", "not valid yet"],
        "renew the server's certificate if it has expired, or check this machine's clock",
    ),
    (
        &["HandshakeFailure"],
        "the server must allow TLS 1.2 or later and use an RSA, P-256, P-384 or Ed25519 \
         certificate",
    ),
    (
        &["InvalidContentType", "InvalidMessage", "corrupt message"],
        "this port doesn't speak TLS, so connect to the TLS port or use `redis` instead of \
         `rediss`",
    ),
    (
        &["invalid peer certificate", "InvalidCertificate"],
        "reissue the server's certificate, or skip verification with `tls_verify=none`",
    ),
];

/// Returns whether `advice` concerns a missing or rejected client certificate.
pub(super) fn rejects_client(advice: &str) -> bool {
    [CERTIFICATE_REQUIRED, CERTIFICATE_REJECTED].contains(&advice)
}

/// Returns advice if `error` is a recognized TLS error.
pub(super) fn advice(error: &str) -> Option<&'static str> {
    ADVICE
        .iter()
        .find(|(fragments, _)| fragments.iter().any(|fragment| error.contains(fragment)))
        .map(|(_, advice)| *advice)
}

/// The error message for a connect timeout with TLS enabled.
pub(super) const TIMEOUT_MESSAGE: &str =
    "timed out (if this is not a TLS port, use `redis` instead of `rediss`)";
