//! Backs off after failed logins, across all connections to a server.
//!
//! State is kept per server because ACLs aren't replicated, so one cluster node may reject a
//! password that the others accept.

use std::collections::BTreeMap;

use coordinator_backend_kit::__private::LoginBackoff;
use coordinator_backend_kit::{LoginRefused, Mutex};
use coordinator_core::with_causes;

use crate::error::ConnectError;

/// Backoff state for each server where the last login failed, keyed by address.
#[derive(Debug, Default)]
pub(super) struct LoginBackoffs(Mutex<BTreeMap<String, LoginBackoff<Failure>>>);

/// A cloneable record of a failed login.
#[derive(Debug, Clone)]
enum Failure {
    Password(LoginRefused),
    #[cfg(feature = "_tls")]
    Certificate {
        refused: LoginRefused,
        advice: &'static str,
    },
    Provider(String),
}

impl LoginBackoffs {
    /// Allows one attempt per backoff interval. Other callers get the last error.
    pub(super) fn admit(&self, host: &str) -> Result<(), ConnectError> {
        let admitted = self.0.lock().get(host).map_or(Ok(()), LoginBackoff::admit);
        admitted.map_err(|failure| failure.error(host))
    }

    /// Records the outcome of an attempt. If the login was rejected, sets [`LoginRefused`] as the
    /// error's cause.
    pub(super) fn record<T>(
        &self,
        host: &str,
        outcome: Result<T, ConnectError>,
    ) -> Result<T, ConnectError> {
        let mut servers = self.0.lock();
        let Some(failure) = outcome.as_ref().err().and_then(Failure::of) else {
            // Keep backing off after a connection reset, since it may mask a TLS alert that
            // rejected our certificate.
            if !matches!(outcome, Err(ConnectError::BrokenOff { .. })) {
                servers.remove(host);
            }
            return outcome;
        };
        let outcome = if matches!(failure, Failure::Provider(_)) {
            // Keep the provider's own error type.
            outcome
        } else {
            Err(failure.error(host))
        };
        servers.entry(host.to_owned()).or_default().record(Some(failure));
        outcome
    }
}

impl Failure {
    fn of(error: &ConnectError) -> Option<Self> {
        match error {
            ConnectError::Refused { source, .. } => {
                Some(Self::Password(LoginRefused::new(source.to_string())))
            }
            #[cfg(feature = "_tls")]
            ConnectError::Tls { source, advice, .. } if super::tls::rejects_client(advice) => {
                Some(Self::Certificate { refused: LoginRefused::new(source.to_string()), advice })
            }
            ConnectError::NoCredentials { source, .. } => {
                Some(Self::Provider(with_causes(&**source)))
            }
            _ => None,
        }
    }

    fn error(&self, host: &str) -> ConnectError {
        let host = host.to_owned();
        match self {
            Self::Password(refused) => {
                ConnectError::Refused { host, source: refused.clone().into() }
            }
            #[cfg(feature = "_tls")]
            Self::Certificate { refused, advice } => {
                ConnectError::Tls { host, advice, source: refused.clone().into() }
            }
            Self::Provider(reason) => {
                ConnectError::NoCredentials { host, source: reason.clone().into() }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::advance;

    use super::*;

    fn refusal() -> Result<(), ConnectError> {
        let (host, source) = ("a".to_owned(), "WRONGPASS".into());
        Err(ConnectError::Refused { host, source })
    }

    #[tokio::test(start_paused = true)]
    async fn refused_logins_slow_down_per_server_until_one_succeeds() {
        let (backoff, mut attempts) = (LoginBackoffs::default(), 0);
        for _ in 0..6_000 {
            let outcome = backoff.admit("a").and_then(|()| {
                attempts += 1;
                backoff.record("a", refusal())
            });
            assert!(LoginRefused::find(&outcome.unwrap_err()).is_some());
            advance(Duration::from_millis(10)).await;
        }
        assert!((15..=25).contains(&attempts), "{attempts} attempts in a minute");
        assert!(backoff.admit("b").is_ok());
        advance(Duration::from_secs(4)).await;
        assert!(backoff.admit("a").is_ok());
        assert!(backoff.admit("a").is_err(), "one attempt at a time");
        backoff.record("a", Ok(())).unwrap();
        assert!(backoff.admit("a").is_ok());
    }
}
