//! The TLS settings that every network store translates its own into. They exist in builds without TLS
//! too, which must still recognize a request for it.

use std::fmt;
use std::path::{Path, PathBuf};

use crate::query::{FromParameter, Parameter, UrlResult};

/// How a connection must be protected, from the weakest to the strictest.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum TlsMode {
    /// No encryption.
    Disable,
    /// Encryption if the server offers it, with any certificate.
    Prefer,
    /// Encryption, with any certificate.
    Require,
    /// The certificate must be trusted.
    VerifyCa,
    /// The certificate must be trusted, and valid for the host name.
    #[default]
    VerifyFull,
}

impl TlsMode {
    /// Looks up a mode in any client's spelling.
    pub fn named(name: &str) -> Option<Self> {
        match name.to_ascii_lowercase().replace('_', "-").as_str() {
            "disable" | "disabled" => Some(Self::Disable),
            "allow" | "prefer" | "preferred" => Some(Self::Prefer),
            "require" | "required" | "no-verify" | "skip-verify" => Some(Self::Require),
            "verify-ca" => Some(Self::VerifyCa),
            "verify-full" | "verify-identity" => Some(Self::VerifyFull),
            _ => None,
        }
    }
}

impl FromParameter for TlsMode {
    fn parse(parameter: &Parameter) -> UrlResult<Self> {
        let modes =
            "`disable`, `prefer`, `require`, `verify-ca` or `verify-full` (`verify_identity`)";
        Self::named(&parameter.value).ok_or_else(|| parameter.expected(modes))
    }
}

/// Certificates or a key.
#[derive(Clone, PartialEq, Eq)]
pub enum TlsData {
    /// A PEM file, which is reread for each configuration.
    File(PathBuf),
    /// PEM text.
    Pem(String),
    /// DER-encoded items.
    Der(Vec<Vec<u8>>),
}

impl TlsData {
    /// Returns the path to show in messages.
    pub(crate) fn path(&self) -> &Path {
        match self {
            Self::File(path) => path,
            Self::Pem(_) | Self::Der(_) => Path::new("inline data"),
        }
    }
}

impl fmt::Debug for TlsData {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.path().fmt(f)
    }
}

/// How to check the host name of a pinned certificate that has no subject alternative names.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum CommonName {
    /// Reject the certificate, as Go does.
    Unsupported,
    /// Compare its common name, as OpenSSL does.
    #[default]
    MustMatch,
}

/// The TLS settings for a store.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TlsSettings {
    /// What to verify.
    pub mode: TlsMode,
    /// The trusted certificates, or `None` for the system's.
    ///
    /// A server certificate that appears here is *pinned*. It needs no issuer and may be a CA or X.509
    /// v1 certificate, like those from `openssl req -x509`. It must be within its validity period.
    pub roots: Option<TlsData>,
    /// How to check a pinned certificate's name.
    pub common_name: CommonName,
    /// The client's certificate chain and key.
    pub identity: Option<(TlsData, TlsData)>,
}

impl TlsSettings {
    /// Creates the settings for a URL's CA, certificate and key files. Returns `None` if only one of the
    /// last two is set.
    pub fn from_files(mode: TlsMode, files: [Option<PathBuf>; 3]) -> Option<Self> {
        let [roots, certificate, key] = files.map(|path| path.map(TlsData::File));
        if certificate.is_some() != key.is_some() {
            return None;
        }
        Some(Self {
            mode,
            roots,
            common_name: CommonName::MustMatch,
            identity: certificate.zip(key),
        })
    }
}
