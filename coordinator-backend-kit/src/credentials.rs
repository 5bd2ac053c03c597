//! Rotating credentials and authentication errors.

use std::error::Error;
use std::fmt;
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::pin::Pin;
use std::sync::Arc;

use coordinator_core::BoxError;

use crate::StoreError;

/// The credentials for one login. `Debug` doesn't show the password.
#[derive(Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Credentials {
    /// The user name, or `None` to use the one in the URL.
    pub user: Option<String>,
    /// The password or token.
    pub password: String,
}

impl Credentials {
    /// Creates credentials from a user name and password, such as a pair issued by Vault.
    pub fn new(user: impl Into<String>, password: impl Into<String>) -> Self {
        Self { user: Some(user.into()), password: password.into() }
    }

    /// Creates credentials from a password or token, keeping the user name from the URL.
    pub fn password(password: impl Into<String>) -> Self {
        Self { user: None, password: password.into() }
    }
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credentials").field("user", &self.user).finish_non_exhaustive()
    }
}

type Fetch = Pin<Box<dyn Future<Output = Result<Credentials, BoxError>> + Send>>;

/// An async function that a backend calls to get the credentials for each new connection.
///
/// If the function is slow, Coordinator's backends try its previous result in the meantime, and
/// only wait for the function if the server refuses that.
#[derive(Clone)]
pub struct CredentialProvider(Arc<dyn Fn() -> Fetch + Send + Sync>);

// Config types must keep these auto traits when they hold a provider. The wrapper has no state that
// a panic could corrupt.
impl UnwindSafe for CredentialProvider {}
impl RefUnwindSafe for CredentialProvider {}

impl CredentialProvider {
    /// Wraps an async function. It should cache credentials that are expensive to obtain.
    pub fn new<F, E>(provide: impl Fn() -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Result<Credentials, E>> + Send + 'static,
        E: Into<BoxError>,
    {
        Self(Arc::new(move || {
            let credentials = provide();
            Box::pin(async { credentials.await.map_err(Into::into) })
        }))
    }

    /// Returns the current credentials.
    ///
    /// # Errors
    /// Propagates any error from the wrapped function.
    pub async fn get(&self) -> Result<Credentials, BoxError> {
        (self.0)().await
    }
}

impl fmt::Debug for CredentialProvider {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CredentialProvider").finish_non_exhaustive()
    }
}

/// The store is reachable, but it rejected the password or client certificate.
///
/// While authentication is failing, a backend should return `Unavailable` errors with this as a
/// cause. The node keeps retrying, and its health status reports an authentication failure instead
/// of an outage.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LoginRefused {
    reason: String,
}

impl LoginRefused {
    /// Creates an error from the store's message, which must not contain the password.
    pub fn new(reason: impl Into<String>) -> Self {
        Self { reason: reason.into() }
    }

    /// Searches `error` and its causes for a `LoginRefused`.
    pub fn find<'a>(error: &'a (dyn Error + 'static)) -> Option<&'a Self> {
        if let Some(refused) = error.downcast_ref() {
            return Some(refused);
        }
        // `StoreError::source` skips the direct cause.
        match error.downcast_ref::<StoreError>() {
            Some(error) => Self::find(error.direct_cause()),
            None => Self::find(error.source()?),
        }
    }
}

impl fmt::Display for LoginRefused {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "login refused: {}", self.reason)
    }
}

impl Error for LoginRefused {}

#[cfg(test)]
mod tests {
    use coordinator_core::Key;

    use super::*;

    #[test]
    fn debug_output_hides_the_password() {
        let shown = format!("{:?}", Credentials::new("app", "SECRET"));
        assert_eq!(shown, r#"Credentials { user: Some("app"), .. }"#);
    }

    #[test]
    fn find_looks_inside_shared_errors() {
        let refused = LoginRefused::new("wrong password");
        let shared = StoreError::unavailable(refused.clone());
        let error = shared.clone().into_lock_error("acquire", &Key::new("k"));
        assert_eq!(LoginRefused::find(&error), Some(&refused));
        assert_eq!(LoginRefused::find(&shared), Some(&refused));
        assert_eq!(LoginRefused::find(&StoreError::unavailable("down")), None);
    }
}
