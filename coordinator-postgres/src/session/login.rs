//! Fetches credentials from the application or a file, and classifies failed logins (P22).

use std::sync::Arc;
use std::time::Duration;

use coordinator_backend_kit::__private::CredentialSource;
use coordinator_backend_kit::{CredentialProvider, Credentials, LoginRefused};
use coordinator_core::with_causes;
use tokio::task::spawn_blocking;

use super::passwords;
use super::socket::HostAddress;
use super::url::ConnectionParams;
use crate::error::ConnectError;

/// The maximum time to wait for a credential provider. It applies even if `connect_timeout` is
/// disabled.
const MAX_PROVIDER_TIME: Duration = Duration::from_secs(30);

/// Returns each host's source of credentials. All hosts share a provider's results, so that a
/// failover needn't wait for it, but a password file can have an entry for each host.
pub(super) fn credential_sources(
    params: &ConnectionParams,
    provider: Option<CredentialProvider>,
    limit: Duration,
) -> Vec<Arc<CredentialSource>> {
    let source = |provider| Arc::new(CredentialSource::new(provider, limit.min(MAX_PROVIDER_TIME)));
    if provider.is_some() || params.config.get_password().is_some() {
        return vec![source(provider); params.host_addresses.len()];
    }
    params
        .host_addresses
        .iter()
        .map(|host| source(Some(password_lookup(params.clone(), host.clone()))))
        .collect()
}

/// The password is empty if there is none, as in libpq.
fn password_lookup(params: ConnectionParams, host: HostAddress) -> CredentialProvider {
    CredentialProvider::new(move || {
        let params = params.clone();
        let host = host.clone();
        spawn_blocking(move || {
            Credentials::password(passwords::find(&params, &host).unwrap_or_default())
        })
    })
}

/// A failed login, in a form that can be reported more than once.
#[derive(Debug, Clone)]
pub(super) enum LoginFailure {
    Refused(LoginRefused),
    Provider(String),
}

impl LoginFailure {
    /// Extracts the login failure from `error`. Returns `None` for other errors, such as an outage.
    pub(super) fn of(error: &ConnectError) -> Option<Self> {
        match error {
            ConnectError::CredentialProvider { source } => {
                Some(Self::Provider(with_causes(&**source)))
            }
            error => LoginRefused::find(error).cloned().map(Self::Refused),
        }
    }

    pub(super) fn into_error(self, host: &HostAddress) -> ConnectError {
        match self {
            Self::Refused(refused) => {
                ConnectError::Refused { host: host.to_string(), source: refused.into() }
            }
            Self::Provider(reason) => ConnectError::CredentialProvider { source: reason.into() },
        }
    }
}
