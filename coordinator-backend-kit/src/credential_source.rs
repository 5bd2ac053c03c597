//! Keeps a slow credential provider or password file from delaying a reconnect (P22).

use std::sync::Arc;
use std::time::Duration;

use coordinator_core::BoxError;
use tokio::task::{AbortHandle, JoinHandle};

use crate::credentials::{CredentialProvider, Credentials};
use crate::lenient_timeout::{lenient_sleep, lenient_timeout};
use crate::mutex::Mutex;

/// How long a login waits for the provider before it tries the previous credentials.
const PROVIDER_WAIT: Duration = Duration::from_millis(100);

type Call = JoinHandle<Result<Credentials, BoxError>>;

/// A provider, and the credentials that it last returned.
#[derive(Debug)]
pub struct CredentialSource {
    provider: Option<CredentialProvider>,
    timeout: Duration,
    latest: Arc<Mutex<Option<Credentials>>>,
    /// The calls that have outlived their logins.
    background: Mutex<Vec<AbortHandle>>,
}

impl CredentialSource {
    /// Without a provider, logins get no credentials. `timeout` limits each call.
    pub fn new(provider: Option<CredentialProvider>, timeout: Duration) -> Self {
        Self { provider, timeout, latest: Arc::default(), background: Mutex::default() }
    }

    /// Starts a login, without calling the provider yet.
    pub fn login(&self) -> Login<'_> {
        Login { source: self, state: tokio::sync::Mutex::default() }
    }

    fn call(&self, provider: CredentialProvider) -> Call {
        let timeout = self.timeout;
        let latest = self.latest.clone();
        tokio::spawn(async move {
            let credentials = lenient_timeout(timeout, provider.get())
                .await
                .map_err(|_| format!("timed out after {timeout:?}"))??;
            *latest.lock() = Some(credentials.clone());
            Ok(credentials)
        })
    }

    fn is_busy(&self) -> bool {
        let mut background = self.background.lock();
        background.retain(|call| !call.is_finished());
        !background.is_empty()
    }
}

impl Drop for CredentialSource {
    fn drop(&mut self) {
        for call in &*self.background.lock() {
            call.abort();
        }
    }
}

/// The credentials for one connection. Parallel attempts share them, so that an outage doesn't
/// flood the provider.
#[derive(Debug)]
pub struct Login<'a> {
    source: &'a CredentialSource,
    state: tokio::sync::Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    call: Option<Call>,
    choice: Choice,
}

#[derive(Debug, Default)]
enum Choice {
    #[default]
    Undecided,
    Previous(Credentials),
    PreviousRefused,
    Fresh(Credentials),
}

impl Login<'_> {
    /// Runs `attempt`, which calls [`Self::credentials`]. If the server refuses the previous
    /// credentials, runs it again with fresh ones.
    pub async fn run<T, E, F: Future<Output = Result<T, E>>>(
        &self,
        attempt: impl Fn() -> F,
        is_refusal: impl Fn(&E) -> bool,
    ) -> Result<T, E> {
        loop {
            let refusal = match Box::pin(attempt()).await {
                Err(error) if is_refusal(&error) => error,
                outcome => return outcome,
            };
            let mut state = self.state.lock().await;
            let Choice::Previous(refused) = &state.choice else {
                return Err(refusal);
            };
            self.source.latest.lock().take_if(|latest| latest == refused);
            state.choice = Choice::PreviousRefused;
        }
    }

    /// Returns fresh credentials, or the previous ones if the provider is slow. This method is
    /// cancel safe.
    pub async fn credentials(&self) -> Result<Option<Credentials>, BoxError> {
        let source = self.source;
        let Some(provider) = &source.provider else {
            return Ok(None);
        };
        let State { call, choice } = &mut *self.state.lock().await;
        if let Choice::Previous(chosen) | Choice::Fresh(chosen) = choice {
            return Ok(Some(chosen.clone()));
        }
        let previous = async {
            if !source.is_busy() {
                lenient_sleep(PROVIDER_WAIT).await;
            }
            source.latest.lock().clone()
        };
        let fresh = async { call.get_or_insert_with(|| source.call(provider.clone())).await };
        tokio::select! {
            // A provider that is still busy with an earlier login doesn't get another call.
            biased;
            Some(previous) = previous, if matches!(choice, Choice::Undecided) => {
                *choice = Choice::Previous(previous.clone());
                Ok(Some(previous))
            }
            joined = fresh => {
                *call = None;
                // Omit the panic message, because it may contain a secret.
                let fresh = joined.map_err(|error| {
                    if error.is_panic() { "the provider panicked" } else { "the runtime has shut down" }
                })??;
                *choice = Choice::Fresh(fresh.clone());
                Ok(Some(fresh))
            }
        }
    }

    /// Returns whether the login is waiting for the provider, and not for the server.
    pub fn is_pending(&self) -> bool {
        self.state.try_lock().is_err()
    }
}

impl Drop for Login<'_> {
    fn drop(&mut self) {
        if let Some(call) = &self.state.get_mut().call {
            self.source.background.lock().push(call.abort_handle());
        }
    }
}

#[cfg(test)]
mod tests;
