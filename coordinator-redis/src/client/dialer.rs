//! Opens connections with the current secrets, for any client library.

use std::sync::Arc;
use std::time::Duration;

use coordinator_backend_kit::__private::{Closer, PATIENCE, Patience, Redial};
use coordinator_backend_kit::{Mutex, StoreError};
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::time::Instant;

use super::library::{Connector, Limits};
use super::login_backoff::LoginBackoffs;
use super::secrets::SecretSources;
use super::{PubSubMode, ServerKind};
use crate::config::RedisConfig;
use crate::endpoint::Endpoint;
use crate::error::ConnectError;

/// State shared by all of a backend's connections.
pub(crate) struct DialContext {
    runtime: Handle,
    pub(crate) closer: Closer,
    secrets: SecretSources,
    backoff: LoginBackoffs,
    /// How long it usually takes to open a connection, once one has been opened.
    usual_duration: Mutex<Option<Duration>>,
    /// Changes whenever a silent command connection is replaced.
    silences: watch::Sender<()>,
}

impl DialContext {
    /// Creates a context bound to the current runtime. `endpoint` is `None` for a user-supplied
    /// client.
    pub(crate) fn new(endpoint: Option<&Endpoint>, config: &RedisConfig) -> Arc<Self> {
        // Every connection attempt needs a context, so this runs before any login can fail.
        Arc::new(Self {
            runtime: Handle::current(),
            closer: Closer::default(),
            secrets: SecretSources::new(endpoint, config),
            backoff: LoginBackoffs::default(),
            usual_duration: Mutex::default(),
            silences: watch::Sender::new(()),
        })
    }
}

/// Opens connections to one server.
#[derive(Clone)]
pub(super) struct Dialer<C> {
    connector: C,
    kind: ServerKind,
    context: Arc<DialContext>,
}

impl<C: Connector> Dialer<C> {
    pub(super) fn new(connector: C, kind: ServerKind, context: Arc<DialContext>) -> Self {
        Self { connector, kind, context }
    }

    pub(super) fn address(&self) -> String {
        self.connector.address()
    }

    pub(super) fn limits(&self) -> Limits {
        self.connector.limits()
    }

    /// Returns the runtime on which connections must be opened.
    pub(super) fn runtime(&self) -> &Handle {
        &self.context.runtime
    }

    pub(super) fn closer(&self) -> &Closer {
        &self.context.closer
    }

    /// Reports a silent connection. Whatever silenced it has probably affected the others too.
    pub(super) fn report_silence(&self) {
        self.context.silences.send_replace(());
    }

    /// Returns a receiver that changes with each call to [`Self::report_silence`].
    pub(super) fn silences(&self) -> watch::Receiver<()> {
        self.context.silences.subscribe()
    }

    /// Opens a command connection.
    pub(super) async fn connect(&self) -> Result<C::Connection, ConnectError> {
        let kind = self.kind;
        let open = |connector: C| async move { connector.connect(kind).await };
        // Renewals don't wait for Sentinels or subscribers, so those are redialed less often.
        let min_interval = match kind {
            ServerKind::Primary | ServerKind::Node => Duration::ZERO,
            ServerKind::Sentinel => PATIENCE,
        };
        self.attempt(min_interval, open).await
    }

    /// Opens a subscriber connection.
    pub(super) async fn listen(
        &self,
        mode: PubSubMode,
    ) -> Result<(C::Sink, C::Stream), StoreError> {
        let open = |connector: C| async move { connector.listen(mode).await };
        self.attempt(PATIENCE, open).await.map_err(StoreError::unavailable)
    }

    async fn attempt<T, F>(
        &self,
        min_interval: Duration,
        open: impl Fn(C) -> F,
    ) -> Result<T, ConnectError>
    where
        F: Future<Output = Result<T, ConnectError>>,
    {
        let host = self.address();
        let context = &self.context;
        context.backoff.admit(&host)?;
        let login = context.secrets.login(self.kind);
        let attempt = || async {
            let secrets = context.secrets.load(&host, &login).await?;
            let connector = self.connector.with_secrets(secrets)?;

            let usual = *context.usual_duration.lock();
            let open = || timed(open(connector.clone()));
            let time_to_connect =
                usual.map(|usual| (usual * 2).min(Patience::after(usual).limit()));
            let redial =
                Redial::default().at_least(time_to_connect.unwrap_or_default().max(min_interval));
            let is_conclusive =
                |result: &Result<_, _>| !result.as_ref().is_err_and(ConnectError::is_transient);
            let (connection, took) = redial.run(open, || usual.is_some(), is_conclusive).await?;

            // An attempt that waited out an outage says little about the next one.
            let usual = usual.map_or(took, |usual| took.min(usual * 2));
            *context.usual_duration.lock() = Some(usual);
            Ok(connection)
        };
        let is_refusal = |error: &ConnectError| matches!(error, ConnectError::Refused { .. });
        context.backoff.record(&host, login.run(attempt, is_refusal).await)
    }
}

async fn timed<T>(
    attempt: impl Future<Output = Result<T, ConnectError>>,
) -> Result<(T, Duration), ConnectError> {
    let started_at = Instant::now();
    Ok((attempt.await?, started_at.elapsed()))
}
