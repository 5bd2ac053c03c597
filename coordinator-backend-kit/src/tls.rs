//! Loads PEM certificates and keys for rustls.

#[cfg(feature = "ring")]
mod builtin;
mod provider;
mod verifier;
mod x509;

use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Once, OnceLock};

use coordinator_core::__private::excerpt;
use rustls::client::WantsClientCert;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, ConfigBuilder, RootCertStore};

pub use provider::{NoCryptoProvider, crypto_provider};
pub use verifier::{TlsVerification, server_verifier, verifier_with_roots};
use x509::CertificateFields;

/// A file's role in a TLS configuration. Backends use it to mention the right setting in errors.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TlsFile {
    /// The trusted root certificates.
    Roots,
    /// The client's certificate chain.
    Certificate,
    /// The client's private key.
    Key,
}

/// A certificate or key file is unreadable or invalid.
#[derive(Debug, thiserror::Error)]
#[error("cannot use `{}`: {reason}", excerpt(&path.to_string_lossy()))]
#[non_exhaustive]
pub struct TlsFileError {
    /// The role of the file.
    pub file: TlsFile,
    /// The path to the file.
    pub path: PathBuf,
    /// A description of the problem.
    pub reason: String,
}

impl TlsFile {
    fn error(self, path: &Path, reason: impl Display) -> TlsFileError {
        TlsFileError {
            file: self,
            path: path.to_owned(),
            reason: reason.to_string(),
        }
    }
}

static EXTRA_ROOTS: OnceLock<RootCertStore> = OnceLock::new();

/// Trusts the certificates in a file wherever the system trust store is used. Only the first
/// successful call has an effect.
pub fn trust_extra_roots(path: &Path) -> Result<(), TlsFileError> {
    let roots = root_certificates(Some(path))?;
    EXTRA_ROOTS.get_or_init(|| roots);
    Ok(())
}

/// Loads root certificates from `path`, or from the system trust store if `path` is `None`. The
/// result is empty only if the system trust store has no usable certificates.
pub fn root_certificates(path: Option<&Path>) -> Result<RootCertStore, TlsFileError> {
    let mut store = RootCertStore::empty();
    let Some(path) = path else {
        store.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
        store.extend(EXTRA_ROOTS.get().iter().flat_map(|it| it.roots.clone()));
        return Ok(store);
    };
    for certificate in certificates(TlsFile::Roots, path)? {
        let added = store.add(certificate);
        added.map_err(|error| TlsFile::Roots.error(path, error))?;
    }
    Ok(store)
}

/// Finishes building a client configuration, with an optional client certificate and key file.
pub fn with_client_certificate(
    builder: ConfigBuilder<ClientConfig, WantsClientCert>,
    files: Option<&(PathBuf, PathBuf)>,
) -> Result<ClientConfig, TlsFileError> {
    let Some((certificate, key)) = files else {
        return Ok(builder.with_no_client_auth());
    };
    let chain = certificates(TlsFile::Certificate, certificate)?;
    let secret = PrivateKeyDer::from_pem_file(key);
    let secret = secret.map_err(|error| TlsFile::Key.error(key, error))?;
    let keys = builder.crypto_provider().key_provider;
    let secret = keys.load_private_key(secret);
    let secret = secret.map_err(|error| TlsFile::Key.error(key, error))?;
    // rustls's own check rejects X.509 v1 certificates, which `openssl x509 -req` often issues.
    let fields = chain.first().and_then(|own| CertificateFields::parse(own));
    let fields =
        fields.ok_or_else(|| TlsFile::Certificate.error(certificate, "malformed certificate"))?;
    let certified = fields.public_key();
    let certified = certified.map_err(|error| TlsFile::Certificate.error(certificate, error))?;
    if secret.public_key().is_some_and(|key| *key != *certified) {
        return Err(TlsFile::Key.error(key, "the key does not match the certificate"));
    }
    let identity = SingleCertAndKey::from(CertifiedKey::new(chain, secret));
    Ok(builder.with_client_cert_resolver(Arc::new(identity)))
}

/// Warns once per process. Call it when a server accepts TLS but sqlx was built without it, because
/// sqlx's default mode then silently connects in plaintext.
pub fn warn_that_sqlx_lacks_tls() {
    static WARNING: Once = Once::new();
    WARNING.call_once(|| {
        tracing::warn!(
            "sqlx was built without TLS, so any sqlx connections that your application opens are \
             unencrypted; enable one of sqlx's `tls-*` features (Coordinator's own connections use TLS)"
        );
    });
}

fn certificates(file: TlsFile, path: &Path) -> Result<Vec<CertificateDer<'static>>, TlsFileError> {
    let found = CertificateDer::pem_file_iter(path).and_then(Iterator::collect);
    let found: Vec<_> = found.map_err(|error| file.error(path, error))?;
    if found.is_empty() {
        return Err(file.error(path, "the file contains no certificates"));
    }
    Ok(found)
}
