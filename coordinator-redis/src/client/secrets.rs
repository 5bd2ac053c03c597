//! Loads the password and the TLS files for each new connection, so that they can be rotated.

use std::fs::File;
use std::io::Read as _;
use std::path::{Path, PathBuf};
#[cfg(feature = "_tls")]
use std::sync::Arc;
use std::time::Duration;

use coordinator_backend_kit::__private::{CredentialSource, Login};
use coordinator_backend_kit::{CredentialProvider, Credentials, lenient_timeout};
use coordinator_core::BoxError;
use tokio::task::spawn_blocking;

use super::ServerKind;
#[cfg(feature = "_tls")]
use super::tls::TlsSource;
use crate::config::RedisConfig;
use crate::endpoint::Endpoint;
use crate::error::ConnectError;

/// Maximum size of a password file. IAM tokens are a few kilobytes.
const MAX_PASSWORD_BYTES: usize = 64 * 1024;

/// The secrets for one connection attempt.
pub(super) struct Secrets {
    /// Overrides the credentials from the URL or the user-supplied client.
    pub(super) credentials: Option<Credentials>,
    /// Overrides the client library's TLS configuration.
    #[cfg(feature = "_tls")]
    pub(super) tls: Option<Arc<rustls::ClientConfig>>,
}

/// Where a backend's secrets come from.
pub(super) struct SecretSources {
    server: CredentialSource,
    sentinel: CredentialSource,
    #[cfg(feature = "_tls")]
    tls: Option<Arc<TlsSource>>,
    timeout: Duration,
}

impl SecretSources {
    /// `endpoint` is `None` for a user-supplied client, which has its own TLS settings.
    pub(super) fn new(endpoint: Option<&Endpoint>, config: &RedisConfig) -> Self {
        let files = endpoint.map_or_default(|endpoint| endpoint.password_files.clone());
        let server = files.server.map(|path| password_file("password_file", path));
        let sentinel = files.sentinel.map(|path| password_file("sentinel_password_file", path));
        let source = |provider| CredentialSource::new(provider, config.connect_timeout);
        Self {
            server: source(config.credentials.clone().or(server)),
            sentinel: source(sentinel),
            #[cfg(feature = "_tls")]
            tls: endpoint
                .and_then(|endpoint| endpoint.tls.clone())
                .map(|options| Arc::new(TlsSource::new(options))),
            timeout: config.connect_timeout,
        }
    }

    /// Loads the current secrets for a connection to `host`.
    pub(super) async fn load(
        &self,
        host: &str,
        login: &Login<'_>,
    ) -> Result<Secrets, ConnectError> {
        let failed = |error: BoxError| match error.downcast::<ConnectError>() {
            Ok(bad_file) => *bad_file,
            Err(error) => unavailable(host, error),
        };
        let load = async {
            Ok(Secrets {
                credentials: login.credentials().await.map_err(failed)?,
                #[cfg(feature = "_tls")]
                tls: match self.tls.clone() {
                    Some(source) => {
                        let loaded = spawn_blocking(move || source.load()).await;
                        Some(loaded.map_err(|error| unavailable(host, error))??)
                    }
                    None => None,
                },
            })
        };
        lenient_timeout(self.timeout, load)
            .await
            .map_err(|_| unavailable(host, format!("timed out after {:?}", self.timeout)))?
    }

    pub(super) fn login(&self, kind: ServerKind) -> Login<'_> {
        match kind {
            ServerKind::Primary | ServerKind::Node => self.server.login(),
            ServerKind::Sentinel => self.sentinel.login(),
        }
    }
}

fn password_file(setting: &'static str, path: PathBuf) -> CredentialProvider {
    let read = move || {
        read_password(&path)
            .map_err(|error| ConnectError::bad_setting(setting, path.display(), error))
    };
    CredentialProvider::new(move || {
        let password = spawn_blocking(read.clone());
        async { Ok::<_, BoxError>(Credentials::password(password.await??)) }
    })
}

/// Reads a password file, ignoring trailing newlines.
fn read_password(path: &Path) -> Result<String, BoxError> {
    let mut text = String::new();
    let mut file = File::open(path)?.take(MAX_PASSWORD_BYTES as u64 + 1);
    if file.read_to_string(&mut text)? > MAX_PASSWORD_BYTES {
        return Err(format!("the file exceeds the limit of {MAX_PASSWORD_BYTES} bytes").into());
    }
    match text.trim_end_matches(['\r', '\n']) {
        "" => Err("the file is empty".into()),
        password => Ok(password.to_owned()),
    }
}

fn unavailable(host: &str, source: impl Into<BoxError>) -> ConnectError {
    ConnectError::NoCredentials { host: host.to_owned(), source: source.into() }
}
