//! Obtains credentials from wherever the kubeconfig's user keeps them. All calls are blocking.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use coordinator_core::BoxError;
use http::header::AUTHORIZATION;
use http::{HeaderValue, Request, Response};
use k8s_openapi::jiff::Timestamp;
use kube::Config;
use kube::client::middleware::AuthLayer;
use kube::client::{AuthError, Body, ConfigExt as _};
use kube::config::ExecConfig;
use secrecy::ExposeSecret as _;
use tower::{Layer as _, ServiceExt as _, service_fn};

use super::plugin;

#[derive(Default)]
pub(super) struct Issued {
    pub(super) authorization: Option<HeaderValue>,
    pub(super) certificate: Option<Arc<Certificate>>,
    /// This is in the past if the source must be polled for changes.
    pub(super) expires_at: Option<Timestamp>,
}

/// A client certificate and its key, in PEM format.
#[derive(PartialEq, Eq)]
pub(crate) struct Certificate {
    pub(crate) chain: String,
    pub(crate) key: String,
    pub(crate) expires_at: Option<Timestamp>,
}

pub(super) enum Source {
    Fixed(Option<HeaderValue>),
    TokenFile(PathBuf),
    Plugin(Box<ExecConfig>),
    /// A legacy `auth-provider`, whose token kube caches.
    Provider(AuthLayer),
}

impl Source {
    /// Selects a source in the same order as kube.
    pub(super) fn of(config: &Config) -> Result<Self, AuthError> {
        let user = &config.auth_info;
        Ok(if user.auth_provider.is_some() {
            let layer = config.auth_layer().map_err(|error| match error {
                kube::Error::Auth(error) => error,
                other => auth_error(other),
            })?;
            layer.map_or(Self::Fixed(None), Self::Provider)
        } else if let (Some(name), Some(password)) = (&user.username, &user.password) {
            let login = STANDARD.encode(format!("{name}:{}", password.expose_secret()));
            Self::Fixed(Some(header("Basic", &login)?))
        } else if let Some(token) = &user.token {
            Self::Fixed(Some(header("Bearer", token.expose_secret())?))
        } else if let Some(path) = &user.token_file {
            Self::TokenFile(path.into())
        } else if let Some(plugin) = &user.exec {
            Self::Plugin(Box::new(plugin.clone()))
        } else {
            Self::Fixed(None)
        })
    }

    pub(super) fn issue(&self) -> Result<Issued, AuthError> {
        let (authorization, expires_at) = match self {
            Self::Fixed(header) => (header.clone(), None),
            Self::TokenFile(path) => (Some(from_file(path)?), Some(Timestamp::MIN)),
            Self::Provider(layer) => (from_provider(layer)?, Some(Timestamp::MIN)),
            Self::Plugin(plugin) => return from_plugin(plugin),
        };
        Ok(Issued { authorization, certificate: None, expires_at })
    }
}

/// Like kubectl, this ignores whitespace around the token.
fn from_file(path: &Path) -> Result<HeaderValue, AuthError> {
    let failed = |error| AuthError::ReadTokenFile(error, path.to_owned());
    match fs::read_to_string(path).map_err(failed)?.trim() {
        "" => Err(failed(io::Error::other("the file is empty"))),
        token => header("Bearer", token),
    }
}

fn from_plugin(plugin: &ExecConfig) -> Result<Issued, AuthError> {
    let status = plugin::run(plugin)?;
    let field = |name: &str| status[name].as_str().filter(|value| !value.is_empty());
    let expires_at = field("expirationTimestamp")
        .map(str::parse)
        .transpose()
        .map_err(AuthError::MalformedTokenExpirationDate)?;
    let certificate = match (field("clientCertificateData"), field("clientKeyData")) {
        (Some(chain), Some(key)) => {
            Some(Certificate { chain: chain.to_owned(), key: key.to_owned(), expires_at })
        }
        _ => None,
    };
    Ok(Issued {
        authorization: field("token").map(|token| header("Bearer", token)).transpose()?,
        certificate: certificate.map(Arc::new),
        expires_at,
    })
}

/// kube only reveals the token by adding it to a request.
fn from_provider(layer: &AuthLayer) -> Result<Option<HeaderValue>, AuthError> {
    let echo = layer.layer(service_fn(|mut request: Request<Body>| async move {
        Ok::<_, BoxError>(Response::new(request.headers_mut().remove(AUTHORIZATION)))
    }));
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(auth_error)?;
    let response = echo.oneshot(Request::new(Body::empty()));
    runtime.block_on(response).map(Response::into_body).map_err(auth_error)
}

fn header(scheme: &str, secret: &str) -> Result<HeaderValue, AuthError> {
    let mut header = HeaderValue::try_from(format!("{scheme} {secret}"))
        .map_err(AuthError::InvalidBearerToken)?;
    header.set_sensitive(true);
    Ok(header)
}

fn auth_error(error: impl Into<BoxError>) -> AuthError {
    match error.into().downcast() {
        Ok(error) => *error,
        Err(other) => AuthError::AuthExec(other.to_string()),
    }
}
