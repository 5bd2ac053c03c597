//! Errors, and the classification of failed requests.

use std::error::Error;
use std::{io, iter};

use coordinator_backend_kit::__private::StoreFull;
use coordinator_backend_kit::{LoginRefused, StoreError};
use coordinator_core::__private::excerpt;
use coordinator_core::{BoxError, ErrorKind};
use kube::client::AuthError;

/// An error connecting to Kubernetes.
#[derive(Debug, Clone, thiserror::Error)]
#[non_exhaustive]
pub enum ConnectError {
    /// The URL is malformed.
    #[error("invalid Kubernetes URL: {0}")]
    BadUrl(String),
    /// A setting is invalid.
    #[error("{0}")]
    BadSetting(String),
    /// The kubeconfig or in-cluster configuration is missing or unusable.
    #[error("cannot configure the Kubernetes client: {0}")]
    BadKubeconfig(String),
    /// No connection could be established, or the API server is still starting.
    #[error("cannot connect to {server}: {reason}")]
    Unreachable {
        /// A description of the API server, with its address if known.
        server: String,
        /// Why the connection failed.
        reason: String,
    },
    /// The API server's certificate isn't trusted.
    #[error(
        "cannot verify the Kubernetes API server: {0}; check the kubeconfig's `server` and \
         `certificate-authority`, or the service account's `ca.crt` in a pod"
    )]
    BadCertificate(String),
    /// The credentials were rejected or couldn't be obtained.
    #[error("{0}")]
    LoginRefused(#[source] LoginRefused),
    /// The API server denied a request. The message says how to allow it.
    #[error("{0}")]
    Forbidden(String),
    /// The namespace doesn't exist.
    #[error(
        "namespace `{namespace}` does not exist; create it, or select another with `kubernetes:NAMESPACE`"
    )]
    NoNamespace {
        /// The configured namespace.
        namespace: String,
    },
    /// The store is empty, and [`migrate`](crate::KubernetesConfig::migrate) is off.
    #[error(
        "namespace `{namespace}` has no Coordinator store with prefix `{prefix}`; check the URL, or run `coordinator migrate`"
    )]
    NotInitialized {
        /// The configured namespace.
        namespace: String,
        /// The configured prefix.
        prefix: String,
    },
    /// Another request failed, or the stored data is incompatible.
    #[error(transparent)]
    Store(StoreError),
}

impl ConnectError {
    /// Returns whether the error is retryable.
    pub fn is_transient(&self) -> bool {
        matches!(self, Self::Unreachable { .. })
            || matches!(self, Self::Store(error) if error.kind() != ErrorKind::Rejected)
    }

    /// Returns whether authentication failed.
    pub fn is_login_refused(&self) -> bool {
        matches!(self, Self::LoginRefused(_))
    }

    /// Recovers the specific cause of a request that failed while connecting.
    pub(crate) fn from_request(error: impl Into<BoxError>) -> Self {
        let error =
            error.into().downcast().map_or_else(StoreError::unavailable, |classified| *classified);
        if let Some(refused) = LoginRefused::find(&error) {
            return Self::LoginRefused(refused.clone());
        }
        if let Some(StoreFull(message)) = error.cause_as() {
            return Self::Forbidden(message.clone());
        }
        error.cause_as().cloned().unwrap_or(Self::Store(error))
    }
}

/// Wraps the cause of a retryable request that had no effect.
pub(crate) fn unavailable(cause: impl Into<BoxError>) -> BoxError {
    StoreError::unavailable(cause).into()
}

/// Returns whether a request failed because the namespace's quota of Leases is used up.
pub(crate) fn is_full(error: &BoxError) -> bool {
    error.downcast_ref::<StoreError>().is_some_and(|error| error.cause_as::<StoreFull>().is_some())
}

/// Classifies a request that got no response. Unless it was certainly never sent, the kit treats a
/// failed write as indeterminate.
pub(crate) fn from_transport(error: &kube::Error, server: &str) -> BoxError {
    if let Some(error) = find::<AuthError>(error) {
        return unavailable(login_refused(error));
    }
    let reason = causes(error).last().map_or_default(ToString::to_string);
    if !find(error).is_some_and(hyper_util::client::legacy::Error::is_connect) {
        return format!("lost the connection to {server}: {reason}").into();
    }
    if let Some(rustls::Error::InvalidCertificate(_)) = find(error) {
        return unavailable(ConnectError::BadCertificate(reason));
    }
    unavailable(ConnectError::Unreachable { server: server.to_owned(), reason })
}

/// Describes a failure to obtain credentials. kube's messages quote a credential plugin's
/// output, which can contain secrets.
pub(crate) fn login_refused(error: &AuthError) -> LoginRefused {
    LoginRefused::new(match error {
        AuthError::AuthExecRun { out, .. } => format!(
            "the kubeconfig's credential plugin failed ({}): {}",
            out.status,
            excerpt(String::from_utf8_lossy(&out.stderr).trim())
        ),
        AuthError::InvalidBearerToken(_) => {
            "the token contains a control character; remove any trailing newline".to_owned()
        }
        AuthError::ReadTokenFile(cause, path) => {
            format!("cannot read the token file `{}`: {cause}", path.display())
        }
        AuthError::AuthExecParse(_) | AuthError::ExecPluginFailed => {
            "the kubeconfig's credential plugin did not print an ExecCredential".to_owned()
        }
        other => other.to_string(),
    })
}

fn find<T: Error + 'static>(error: &kube::Error) -> Option<&T> {
    causes(error).find_map(|cause| cause.downcast_ref())
}

fn causes<'a>(error: &'a (dyn Error + 'static)) -> impl Iterator<Item = &'a (dyn Error + 'static)> {
    // `io::Error::source` skips the error that it wraps.
    iter::successors(Some(error), |&error| match error.downcast_ref::<io::Error>() {
        Some(error) => error.get_ref().map(|inner| inner as &(dyn Error + 'static)),
        None => error.source(),
    })
}
