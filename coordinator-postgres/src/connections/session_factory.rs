//! Opens and initializes the control and listening sessions.

use std::sync::{Arc, Weak};
use std::time::Duration;

use coordinator_backend_kit::__private::timeout_without_progress;
use coordinator_backend_kit::{Mutex, lenient_timeout};
use coordinator_core::StoreId;
use tokio::sync::Notify;
use tokio::time::{Instant, interval_at, sleep};
use tokio_util::sync::CancellationToken;

use super::{ControlFacts, ListenerFacts, ServerFacts, listen_check, quote_identifier};
use crate::config::{PostgresConfig, Spill};
use crate::data_check::DataCheck;
use crate::error::ConnectError;
use crate::liveness_reports::LivenessReports;
use crate::names::Schema;
use crate::notifier::Notifier;
use crate::reconnecting_session::{Dialer, ReconnectingSession};
use crate::server_info::{self, ServerInfo};
use crate::session::{DEMOTED, Label, SILENT, Session, SessionOptions, Target};
use crate::{guarantees, read_only, schema};

/// The interval and timeout for probing the listening session (U5).
const PROBE_INTERVAL: Duration = Duration::from_secs(5);
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// The timeout for initializing a session, excluding migrations.
const SETUP_TIMEOUT: Duration = Duration::from_secs(15);

const SERVER_RUN: &str = "select {schema}.session_identity()";
const WARM_UP: &str = "select {schema}.rehearse_leases()";
/// After a reconnect, the warm-up waits for this long so that it doesn't delay renewals.
const WARM_UP_DELAY: Duration = Duration::from_secs(1);

/// Returns options that make the server keep an unresponsive session open until every lease
/// confirmed on it has expired.
fn options(config: &PostgresConfig) -> SessionOptions {
    let silence = config.max_ttl + PROBE_INTERVAL + PROBE_TIMEOUT;
    SessionOptions { idle: silence, silence, custom_plans: false, read_only: config.is_read_only }
}

/// Like [`options`], but without an idle timeout.
pub(crate) fn options_without_idle_limit(config: &PostgresConfig) -> SessionOptions {
    SessionOptions { idle: Duration::ZERO, ..options(config) }
}

/// A control session that has only logged in.
pub(crate) struct DialedControl {
    pub(crate) session: Session,
    /// Whether a pooler rejected the startup options.
    pub(crate) options_refused: bool,
}

/// Connects with startup options that override the role and database defaults. If a pooler rejects
/// them, connects without them.
pub(crate) async fn dial_control(
    target: &Target,
    config: &PostgresConfig,
) -> Result<DialedControl, ConnectError> {
    let dial = |options| Box::pin(target.dial(options));
    match dial(Some(options_without_idle_limit(config))).await {
        Err(ConnectError::Pooler { .. }) => {
            Ok(DialedControl { session: dial(None).await?, options_refused: true })
        }
        dialed => Ok(DialedControl { session: dialed?, options_refused: false }),
    }
}

/// A listening session that may turn out to be behind a pooler.
type DialedListener = Result<Session, ConnectError>;

pub(super) struct SessionFactory {
    pub(super) config: PostgresConfig,
    pub(super) schema: Schema,
    pub(super) target: Target,
    pub(super) notifier: Arc<Notifier>,
    pub(super) facts: Arc<Mutex<ServerFacts>>,
    pub(super) reports: Arc<LivenessReports>,
    pub(super) data_check: Arc<DataCheck>,
    /// Notified when the control session has been replaced.
    pub(super) reconnected: Arc<Notify>,
    /// Canceled once any claim has waited for a lease.
    pub(super) has_waited: CancellationToken,
}

impl SessionFactory {
    /// Returns the store ID. Only valid after the first control session has read the store
    /// identity.
    pub(super) fn store_id(&self) -> StoreId {
        let control = self.facts.lock().control.clone();
        let data = control.map_or_else(String::new, |control| control.identity.data);
        // Omit the timeline, because a promoted standby is the same store.
        let cluster = data.split('/').next().unwrap_or_default();
        let database = self.target.params().config.get_dbname().unwrap_or("");
        let schema = self.schema.as_str();
        StoreId::new(format!("postgres:{cluster}/{database}/{schema}"))
    }

    /// Opens the first control session, and migrates the schema. While the server checks its data,
    /// also opens the session for [`first_listener`](Self::first_listener).
    pub(super) async fn first_control(
        &self,
    ) -> Result<(Session, Option<DialedListener>), ConnectError> {
        let session = dial_control(&self.target, &self.config).await?.session;
        let handshake = server_info::handshake(&session, &self.target);
        let server_info = self.with_setup_timeout(handshake).await?;
        if server_info.is_standby {
            read_only::warn_about_standby(&self.target.hosts_for_display());
        }
        let is_pooled = server_info::reject_pooler(&session, &server_info, &self.target).is_err();
        schema::prepare(session.client(), &self.schema, &self.config, is_pooled).await?;
        let setup = self.with_setup_timeout(self.set_up_control(&session, server_info));
        let listener = async {
            if self.config.is_read_only {
                return Ok(None);
            }
            let listening = async {
                let (session, server_info) = self.dial_listener().await?;
                self.with_setup_timeout(self.listen(session, server_info)).await
            };
            Ok(Some(listening.await))
        };
        let ((), listener) = tokio::try_join!(biased; setup, Box::pin(listener))?;
        Ok((session, listener))
    }

    /// Opens a session for requests to a closed backend. It is never part of a liveness proof.
    pub(super) async fn temporary_control(&self) -> Result<Session, ConnectError> {
        let session = dial_control(&self.target, &self.config).await?.session;
        self.with_setup_timeout(async {
            server_info::handshake(&session, &self.target).await?;
            server_info::read_identity(&session, &self.schema, &self.config, &self.data_check).await
        })
        .await?;
        Ok(session)
    }

    async fn next_control(&self, spare: Option<Session>) -> Result<Session, ConnectError> {
        // A session that may become part of a liveness proof needs our keepalive settings (P18).
        let is_pooled = self.facts.lock().listener.is_none();
        let is_suitable = |spare: &Session| {
            (is_pooled || spare.has_options()) && self.target.prefers_host_of(spare)
        };
        let session = match spare.filter(is_suitable) {
            Some(spare) => spare,
            None => dial_control(&self.target, &self.config).await?.session,
        };
        let setup = async {
            let handshake = server_info::handshake(&session, &self.target);
            let server_info = self.with_setup_timeout(handshake).await?;
            self.with_setup_timeout(self.set_up_control(&session, server_info)).await
        };
        // The outage may not be over, and a pooler may have more silent server connections (T8).
        tokio::select! {
            biased;
            done = Box::pin(setup) => done?,
            () = self.target.until_silent(&session) => return Err(ConnectError::Unreachable {
                host: self.target.hosts_for_display(),
                source: SILENT.into(),
            }),
        }
        self.reconnected.notify_waiters();
        Ok(session)
    }

    async fn with_setup_timeout<T>(
        &self,
        setup: impl Future<Output = Result<T, ConnectError>>,
    ) -> Result<T, ConnectError> {
        lenient_timeout(SETUP_TIMEOUT, Box::pin(setup)).await.map_err(|_| {
            ConnectError::TimedOut { host: self.target.hosts_for_display(), within: SETUP_TIMEOUT }
        })?
    }

    async fn set_up_control(
        &self,
        session: &Session,
        server_info: ServerInfo,
    ) -> Result<(), ConnectError> {
        if session.is_dedicated() && !self.config.is_read_only {
            session.client().set_label(Label::Liveness);
        }
        // Withdraw the old liveness proof first. Otherwise the store could find its lock free,
        // declare this process dead, and let other processes acquire leases that this session is
        // renewing (P14).
        self.reports.withdraw(session).await.map_err(|error| ConnectError::NotNow {
            host: self.target.hosts_for_display(),
            source: error.into_cause(),
        })?;

        // Renewals are waiting, so pipeline the rest.
        let ((), identity, settings) = tokio::join!(
            biased;
            self.terminate_previous(session),
            server_info::read_identity(session, &self.schema, &self.config, &self.data_check),
            guarantees::probe(session),
        );
        let identity = identity?;
        let settings = settings?;

        let mut facts = self.facts.lock();
        facts.control = Some(ControlFacts { server_info, identity });
        facts.settings = Some(settings);
        drop(facts);
        self.target.control_session_started();
        Ok(())
    }

    /// Fills a control session's plan cache. Any error will resurface on a real request.
    async fn warm_up(&self, session: &Session) {
        let statement = self.schema.sql(WARM_UP);
        drop(lenient_timeout(SETUP_TIMEOUT, Box::pin(session.query(&statement, &[]))).await);
    }

    /// Terminates the previous control session's backend, which could still execute a request and
    /// acquire a lease without our knowledge.
    ///
    /// This is skipped behind a pooler, where that backend now serves other clients. It is also
    /// skipped on Unix sockets, where only the PID identifies the backend and a restarted server
    /// may have reused that PID.
    async fn terminate_previous(&self, session: &Session) {
        let facts = self.facts.lock().clone();
        let (Some(_), Some(previous)) = (facts.listener, facts.control) else {
            return;
        };
        let Some(port) = previous.server_info.client.map(|client| client.port()) else {
            return;
        };
        let is_previous = format!("client_port = {port}");
        let terminate = session.client().terminate(previous.server_info.pid, &is_previous);
        drop(session.confirm(terminate).await);
    }

    pub(super) async fn first_listener(
        &self,
        dialed: Option<DialedListener>,
        control: &ReconnectingSession,
    ) -> Result<Option<Session>, ConnectError> {
        let Some(mut listener) = dialed else {
            return Ok(None);
        };
        let is_proxied = listener.as_ref().is_ok_and(Session::has_substitute_pid);
        if is_proxied
            && listen_check::loses_notifications(control, &self.notifier, &self.schema).await
        {
            self.facts.lock().listener = None;
            listener = Err(ConnectError::Pooler {
                host: self.target.hosts_for_display(),
                noticed: "a test notification was not delivered".to_owned(),
            });
        }
        match listener {
            Err(ConnectError::Pooler { noticed, .. }) => {
                self.log_pooler_limits(&noticed);
                let settings = self.facts.lock().settings.clone();
                if let Some(settings) = settings
                    && settings.isolation != "read committed"
                {
                    tracing::warn!(
                        isolation = settings.isolation,
                        "concurrent updates will cause serialization failures; set \
                         `default_transaction_isolation` to `read committed` for this role"
                    );
                }
                Ok(None)
            }
            listener => listener.map(Some),
        }
    }

    /// Logs a warning, unless the URL shows that the user knows about the pooler.
    fn log_pooler_limits(&self, noticed: &str) {
        let bus = match self.config.spill {
            Spill::Always => "subscribers only receive stored messages",
            Spill::Overflow | Spill::Never => "the bus is unavailable without `durable=true`",
        };
        let limits = format!(
            "connected to Postgres through a pooler: {bus}, a change can take a second to be \
             noticed, and a crashed process keeps its leases until they expire"
        );
        let host = self.target.hosts_for_display();
        if self.config.expects_pooler {
            tracing::info!(host, noticed, "{limits}");
        } else {
            tracing::warn!(
                host,
                noticed,
                "{limits}; connect directly to avoid these limits, or set `direct=false` in the \
                 URL to accept them"
            );
        }
    }

    async fn next_listener(&self) -> Result<Session, ConnectError> {
        let (session, server_info) = self.dial_listener().await?;
        self.with_setup_timeout(async {
            server_info::read_identity(&session, &self.schema, &self.config, &self.data_check)
                .await?;
            self.listen(session, server_info).await
        })
        .await
    }

    async fn dial_listener(&self) -> Result<(Session, ServerInfo), ConnectError> {
        let session = self.target.dial(Some(options(&self.config))).await?;
        let handshake = server_info::handshake(&session, &self.target);
        let server_info = self.with_setup_timeout(handshake).await?;
        server_info::reject_pooler(&session, &server_info, &self.target)?;
        session.client().set_label(Label::Liveness);
        Ok((session, server_info))
    }

    async fn listen(
        &self,
        session: Session,
        server_info: ServerInfo,
    ) -> Result<Session, ConnectError> {
        self.notifier.receive_from(&session, self.schema.channel());
        // The shared lock marks the schema as in use for the lifetime of the session (I5).
        let channel = self.schema.channel();
        let fleet_lock = self.schema.fleet_lock();
        let mut statements = vec![
            format!("listen \"{channel}\""),
            format!("select pg_catalog.pg_advisory_lock_shared({fleet_lock})"),
        ];
        for channel in self.notifier.channels() {
            statements.push(format!("listen {}", quote_identifier(&channel)));
        }
        let setup = statements.join("; ");

        let server_run_query = session.tag(&self.schema.sql(SERVER_RUN));
        let client = session.client();
        let (row, ()) = tokio::try_join!(
            biased;
            client.query_typed_one(&server_run_query, &[]),
            client.batch_execute(&setup),
        )
        .map_err(|error| ConnectError::failed("listen", error))?;
        self.facts.lock().listener = Some(ListenerFacts { server_info, server_run: row.get(0) });
        Ok(session)
    }
}

pub(super) struct ControlDialer(pub(super) Arc<SessionFactory>);

impl Dialer for ControlDialer {
    async fn dial(&self, spare: Option<Session>) -> Result<Session, ConnectError> {
        self.0.next_control(spare).await
    }

    fn session_started(&self, session: &Arc<Session>) {
        if self.0.config.is_read_only {
            return;
        }
        let is_first = self.0.target.current_host().control_sessions == 1;
        let has_waited = self.0.has_waited.clone();
        let ended = session.end_signal();
        let factory = Arc::downgrade(&self.0);
        let session = Arc::downgrade(session);
        tokio::spawn(async move {
            tokio::select! {
                // Only a waiter gains from the warm-up, and it would slow down a short process.
                () = has_waited.cancelled(), if is_first => {}
                () = sleep(WARM_UP_DELAY), if !is_first => {}
                () = ended => return,
            }
            if let (Some(factory), Some(session)) = (factory.upgrade(), session.upgrade()) {
                factory.warm_up(&session).await;
            }
        });
    }
}

/// Opens and probes the listening session, and reports its state to the notifier. This is also one
/// of the two sessions that prove liveness (see `liveness.rs`).
pub(super) struct ListenerDialer(pub(super) Arc<SessionFactory>);

impl Dialer for ListenerDialer {
    async fn dial(&self, _: Option<Session>) -> Result<Session, ConnectError> {
        self.0.next_listener().await
    }

    fn session_started(&self, session: &Arc<Session>) {
        self.0.notifier.connected();
        tokio::spawn(probe(
            Arc::downgrade(session),
            self.0.notifier.clone(),
            self.0.data_check.clone(),
            self.0.reconnected.clone(),
        ));
    }

    fn session_ended(&self) {
        self.0.notifier.disconnected();
    }
}

/// Probes the listening session. Without probes, an idle channel would be indistinguishable from a
/// dead server (U5).
///
/// On failure the session is abandoned but not closed, because it remains part of the liveness
/// proof until the proof is withdrawn (P14).
async fn probe(
    session: Weak<Session>,
    notifier: Arc<Notifier>,
    data_check: Arc<DataCheck>,
    reconnected: Arc<Notify>,
) {
    // The data has just been checked, and the liveness report would queue behind another check.
    let mut ticks = interval_at(Instant::now() + PROBE_INTERVAL, PROBE_INTERVAL);
    loop {
        tokio::select! {
            _ = ticks.tick() => {}
            // Whatever broke the control session has probably broken this one too.
            () = reconnected.notified() => {}
        }
        let Some(session) = session.upgrade().filter(|session| !session.is_ended()) else {
            return;
        };
        let response = data_check.probe(&session);
        // The response arrives after any notifications that the server is still sending.
        let received = || notifier.notifications();
        let reason = match timeout_without_progress(PROBE_TIMEOUT, received, response).await {
            Some(Ok(checked)) if checked.is_standby => DEMOTED,
            Some(Ok(_)) => continue,
            // Even an error shows that the server is responding.
            Some(Err(error)) if error.as_db_error().is_some() => continue,
            Some(Err(_)) | None => "the health check got no response",
        };
        session.abandon(reason);
        return;
    }
}
