//! Fetches credentials from the application, and backs off while logins fail (P22).

use std::time::Duration;

use coordinator_backend_kit::{CredentialProvider, Credentials, LoginRefused, Mutex};
use coordinator_core::{Backoff, BoxError, with_causes};
use tokio::time::{Instant, timeout};
use tokio_util::task::AbortOnDropHandle;

use super::socket::HostAddress;
use crate::error::ConnectError;

/// How long a provider may take, even without a `connect_timeout`.
const MAX_PROVIDER_TIME: Duration = Duration::from_secs(30);
/// The pauses between failed logins. Jitter shortens each by up to 25%.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(5));

/// Calls the provider in a task of its own, which contains a panic.
pub(super) async fn fetch_credentials(
    provider: CredentialProvider,
    limit: Duration,
) -> Result<Credentials, ConnectError> {
    let limit = limit.min(MAX_PROVIDER_TIME);
    let task = AbortOnDropHandle::new(tokio::spawn(async move { provider.get().await }));
    let source: BoxError = match timeout(limit, task).await {
        Ok(Ok(Ok(credentials))) => return Ok(credentials),
        Ok(Ok(Err(error))) => error,
        // The panic's message may contain a secret.
        Ok(Err(_)) => "it panicked".into(),
        Err(_) => format!("it didn't return within {limit:?}").into(),
    };
    Err(ConnectError::CredentialProvider { source })
}

/// Limits the logins to one host while they fail. All connections of a backend share it.
#[derive(Debug, Default)]
pub(super) struct LoginBackoff(Mutex<Option<Failing>>);

#[derive(Debug)]
struct Failing {
    cause: Cause,
    retry_at: Instant,
    backoff: Backoff,
}

#[derive(Debug)]
enum Cause {
    Refused(LoginRefused),
    Provider(String),
}

impl LoginBackoff {
    /// Admits one attempt per pause. The others get the last failure without contacting the host.
    pub(super) fn admit(&self, host: &HostAddress) -> Result<(), ConnectError> {
        let mut failing = self.0.lock();
        let Some(failing) = &mut *failing else {
            return Ok(());
        };
        if failing.retry_at <= Instant::now() {
            failing.retry_at = next_retry(&mut failing.backoff);
            return Ok(());
        }
        Err(match &failing.cause {
            Cause::Refused(refused) => ConnectError::Refused {
                host: host.to_string(),
                source: refused.clone().into(),
            },
            Cause::Provider(reason) => ConnectError::CredentialProvider {
                source: reason.as_str().into(),
            },
        })
    }

    /// Records the result of an admitted attempt. A success ends the backoff, and so does an
    /// outage, because a leader must reconnect as soon as that is over.
    pub(super) fn record(&self, error: Option<&ConnectError>) {
        let cause = error.and_then(|error| match error {
            ConnectError::CredentialProvider { source } => {
                Some(Cause::Provider(with_causes(&**source)))
            }
            error => LoginRefused::find(error).cloned().map(Cause::Refused),
        });
        let mut failing = self.0.lock();
        let previous = failing.take();
        *failing = cause.map(|cause| {
            if let Some(previous) = previous {
                return Failing { cause, ..previous };
            }
            let mut backoff = BACKOFF;
            Failing {
                cause,
                retry_at: next_retry(&mut backoff),
                backoff,
            }
        });
    }
}

fn next_retry(backoff: &mut Backoff) -> Instant {
    let jitter = 1.0 - rand::random::<f64>() / 4.0;
    Instant::now() + backoff.next_without_jitter().mul_f64(jitter)
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    /// P22
    #[tokio::test(start_paused = true)]
    async fn refused_logins_back_off_until_one_succeeds() {
        let (logins, host) = (LoginBackoff::default(), HostAddress::Unix("/s".into()));
        let refusal = ConnectError::Refused {
            host: host.to_string(),
            source: LoginRefused::new("wrong password").into(),
        };
        let mut admitted = 0;
        for _ in 0..6_000 {
            match logins.admit(&host) {
                Ok(()) => {
                    admitted += 1;
                    logins.record(Some(&refusal));
                }
                Err(error) => assert!(LoginRefused::find(&error).is_some()),
            }
            sleep(Duration::from_millis(10)).await;
        }
        assert!((16..=21).contains(&admitted), "{admitted} in a minute");
        logins.record(None);
        assert!(logins.admit(&host).is_ok() && logins.admit(&host).is_ok());
    }
}
