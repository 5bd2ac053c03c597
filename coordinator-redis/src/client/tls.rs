//! TLS by rustls, for all client libraries.
//!
//! The crypto provider is passed explicitly, not installed: the application's own choice stays
//! untouched, and it need not make one. Files are read once, when the backend connects.

use std::sync::Arc;

use coordinator_backend_kit::{TlsFile, TlsFileError, root_certificates, with_client_certificate};
use rustls::ClientConfig;
use rustls::crypto::ring;

use crate::endpoint::TlsFiles;
use crate::error::ConnectError;

/// The TLS configuration of an endpoint.
pub(super) fn config(files: &TlsFiles) -> Result<Arc<ClientConfig>, ConnectError> {
    let roots = root_certificates(files.ca.as_deref()).map_err(bad_file)?;
    if roots.is_empty() {
        let reason = "this system has no root certificates, so name a file that has them";
        return Err(ConnectError::bad_setting("ca", "left out", reason));
    }
    let builder = ClientConfig::builder_with_provider(Arc::new(ring::default_provider()))
        .with_safe_default_protocol_versions()
        .map_err(|error| ConnectError::bad_setting("rediss", "TLS", error))?
        .with_root_certificates(roots);
    let config = with_client_certificate(builder, files.client_certificate.as_ref());
    config.map(Arc::new).map_err(bad_file)
}

fn bad_file(error: TlsFileError) -> ConnectError {
    let setting = match error.file {
        TlsFile::Roots => "ca",
        TlsFile::Certificate => "cert",
        TlsFile::Key => "key",
    };
    ConnectError::bad_setting(setting, error.path.display(), error.reason)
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
