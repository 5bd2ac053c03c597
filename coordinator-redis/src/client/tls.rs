//! TLS by rustls, for all client libraries.
//!
//! The crypto provider is passed explicitly, not installed: the application's own choice stays
//! untouched, and it need not make one. Files are read once, when the backend connects.

use std::fmt::Display;
use std::fs;
use std::path::Path;
use std::sync::Arc;

use rustls::crypto::ring;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, RootCertStore};

use crate::endpoint::TlsFiles;
use crate::error::ConnectError;

/// The TLS configuration of an endpoint.
pub(super) fn config(files: &TlsFiles) -> Result<Arc<ClientConfig>, ConnectError> {
    let roots = roots(files.ca.as_deref())?;
    let builder = ClientConfig::builder_with_provider(Arc::new(ring::default_provider()))
        .with_safe_default_protocol_versions()
        .map_err(|error| ConnectError::bad_setting("rediss", "TLS", error))?
        .with_root_certificates(roots);
    let config = match &files.client_certificate {
        None => builder.with_no_client_auth(),
        Some((certificate, key)) => {
            let chain = certificates("cert", certificate)?;
            let wrong =
                |error: &dyn Display| ConnectError::bad_setting("key", key.display(), error);
            let secret = PrivateKeyDer::from_pem_file(key).map_err(|error| wrong(&error))?;
            let config = builder.with_client_auth_cert(chain, secret);
            config.map_err(|error| wrong(&error))?
        }
    };
    Ok(Arc::new(config))
}

/// The trusted certificates: those in the file, or those that the system trusts.
fn roots(file: Option<&Path>) -> Result<RootCertStore, ConnectError> {
    let mut store = RootCertStore::empty();
    if let Some(file) = file {
        for certificate in certificates("ca", file)? {
            let added = store.add(certificate);
            added.map_err(|error| ConnectError::bad_setting("ca", file.display(), error))?;
        }
        return Ok(store);
    }
    store.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    if store.is_empty() {
        let reason = "this system trusts nobody, so a file must say whom to trust";
        return Err(ConnectError::bad_setting("ca", "left out", reason));
    }
    Ok(store)
}

fn certificates(
    setting: &'static str,
    file: &Path,
) -> Result<Vec<CertificateDer<'static>>, ConnectError> {
    let wrong = |reason: &dyn Display| ConnectError::bad_setting(setting, file.display(), reason);
    let bytes = fs::read(file).map_err(|error| wrong(&error))?;
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&bytes).collect();
    let found = found.map_err(|error| wrong(&error))?;
    if found.is_empty() {
        return Err(wrong(&"there is no certificate in it"));
    }
    Ok(found)
}

/// Fragments of TLS errors, and what to do about them. The libraries report these errors only as
/// texts, some of them as debug output.
const ADVICE: [(&[&str], &str); 7] = [
    (
        &["CaUsedAsEndEntity"],
        "it shows a certificate that is for signing others (`CA:TRUE`): give it one of its own (`CA:FALSE`), signed by that one",
    ),
    (
        &["UnknownIssuer", "BadSignature"],
        "nobody whom we trust has signed its certificate: name the file of who has by `ca=`",
    ),
    (
        &["NotValidForName", "not valid for name"],
        "its certificate is for another name: connect by a name that it is for",
    ),
    (
        &["Expired", "NotValidYet", "expired", "not valid yet"],
        "its certificate has expired, or is not valid yet: renew it, or set the clock of this machine",
    ),
    (
        &["InvalidContentType", "InvalidMessage", "corrupt message"],
        "what listens there does not speak TLS: write `redis` for `rediss`, or name the port that does",
    ),
    (
        &["CertificateRequired", "certificate required"],
        "it wants a certificate of ours: name the files by `cert=` and `key=`",
    ),
    (
        &[
            "UnknownCA",
            "BadCertificate",
            "CertificateUnknown",
            "DecryptError",
        ],
        "it does not take our certificate: name others by `cert=` and `key=`",
    ),
];

/// The advice for an error, if it is about TLS.
pub(super) fn advice(error: &str) -> Option<&'static str> {
    let is_it = |words: &[&str]| words.iter().any(|words| error.contains(words));
    let found = ADVICE.iter().find(|(words, _)| is_it(words));
    found.map(|(_, advice)| *advice)
}

/// The error message if the server does not answer in time.
pub(super) const TIMEOUT_MESSAGE: &str =
    "no answer came in time: write `redis` for `rediss` if that port does not speak TLS";
