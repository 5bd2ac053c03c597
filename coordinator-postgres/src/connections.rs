//! The connections that all parts of a backend share: control session, listening session, notifier
//! and pool.

mod listen_check;

use std::fmt::{self, Display};
use std::sync::{Arc, Weak};
use std::time::Duration;

use coordinator_backend_kit::{Mutex, NotificationWaiter, lenient_timeout};
use coordinator_core::{KnownMembers, StoreId};
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::time::interval;
use tokio_postgres::Row;
use tokio_util::task::AbortOnDropHandle;

use crate::config::{Leases, PostgresConfig, Spill, Takeover};
use crate::data_check::DataCheck;
use crate::error::ConnectError;
use crate::guarantees::{self, Settings};
use crate::janitor;
use crate::liveness_reports::LivenessReports;
use crate::names::Schema;
use crate::notifier::{NotificationKind, Notifier};
use crate::pool::Pool;
use crate::query::Param;
use crate::reconnecting_session::{Dialler, ReconnectingSession};
use crate::schema;
use crate::server_info::{self, ServerInfo, StoreIdentity};
use crate::session::{DEMOTED, Session, SessionOptions, Target};
use crate::store_error::{StoreError, milliseconds, unsigned};

/// How often the listening session is probed, and how long the answer may take (U5).
const PROBE_INTERVAL: Duration = Duration::from_secs(5);
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// The control session is replaced when it has answered nothing for this long. A pooler may wait
/// for a dead server for minutes, while a standby serves everybody else.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(7);
/// The limit of the first statements of a new session, for the same reason. It does not hold for a
/// migration.
const SETUP_TIMEOUT: Duration = Duration::from_secs(15);

const WARM_UP: &str = "select {schema}.rehearse_leases()";

/// The connections and the shared state of one backend.
pub(crate) struct Connections {
    pub(crate) config: PostgresConfig,
    pub(crate) schema: Schema,
    pub(crate) target: Target,
    pub(crate) store: StoreId,
    /// The runtime that connected. All tasks run on it, because a caller's runtime may stall or end.
    pub(crate) runtime: Handle,
    pub(crate) notifier: Arc<Notifier>,
    /// Carries every call that is a single statement.
    control: ReconnectingSession,
    /// `None` behind a pooler, where nobody can listen.
    listener: Option<ReconnectingSession>,
    /// The reports to the store that this process lives.
    pub(crate) reports: Arc<LivenessReports>,
    /// The advisory lock that proves that this process lives. Changes with each new proof.
    pub(crate) liveness_lock: watch::Sender<Option<i64>>,
    facts: Arc<Mutex<ServerFacts>>,
    pub(crate) data_check: Arc<DataCheck>,
    /// The members of each group, as the store last reported them.
    pub(crate) known_members: KnownMembers,
    /// For bulk reads and cleaning.
    pub(crate) pool: Arc<Pool>,
    _janitor: AbortOnDropHandle<()>,
}

/// Facts about the server, renewed with each session.
#[derive(Debug, Clone, Default)]
pub(crate) struct ServerFacts {
    pub(crate) control: Option<(ServerInfo, StoreIdentity)>,
    pub(crate) listener: Option<(ServerInfo, StoreIdentity)>,
    pub(crate) settings: Option<Settings>,
}

impl Connections {
    /// Connects, migrates the schema, and keeps both sessions up from then on.
    pub(crate) async fn connect(config: PostgresConfig) -> Result<Arc<Self>, ConnectError> {
        let (config, schema, target) = resolve(config)?;
        let notifier = Arc::<Notifier>::default();
        let factory = Arc::new(SessionFactory {
            config: config.clone(),
            schema: schema.clone(),
            target: target.clone(),
            notifier: notifier.clone(),
            facts: Arc::default(),
            reports: Arc::new(LivenessReports::new(&config, &schema)),
            data_check: Arc::new(DataCheck::new(&config, &schema)),
        });
        let first = factory.control_session(true).await?;
        let store = factory.store_id();
        let control = ReconnectingSession::start("control", first, ControlDialler(factory.clone()));
        let listener = factory.first_listener(&control).await?.map(|first| {
            ReconnectingSession::start("listener", first, ListenerDialler(factory.clone()))
        });
        let pool_options = listener.is_some().then(|| SessionOptions {
            custom_plans: true,
            ..options_without_idle_limit(&config)
        });
        let pool = Arc::new(Pool::new(&config, schema.clone(), &target, pool_options));
        Ok(Arc::new(Self {
            _janitor: janitor::start(&config, &schema, pool.clone()),
            pool,
            config,
            schema,
            target,
            store,
            runtime: Handle::current(),
            notifier,
            control,
            listener,
            reports: factory.reports.clone(),
            liveness_lock: watch::Sender::new(None),
            known_members: KnownMembers::default(),
            facts: factory.facts.clone(),
            data_check: factory.data_check.clone(),
        }))
    }

    /// Replaces `{schema}` in a statement.
    pub(crate) fn sql(&self, statement: &str) -> String {
        self.schema.sql(statement)
    }

    /// Sends one statement over the control session, with the name of the schema for `{schema}`.
    /// Concurrent calls are pipelined.
    pub(crate) async fn call(
        &self,
        statement: &str,
        parameters: &[&dyn Param],
    ) -> Result<Vec<Row>, StoreError> {
        let statement = self.sql(statement);
        let session = self.control.session().await?;
        let answer = session.query(&statement, parameters);
        tokio::pin!(answer);
        loop {
            match lenient_timeout(ANSWER_TIMEOUT, &mut answer).await {
                Ok(answer) => return answer,
                // The server is alive: the statement waits behind others.
                Err(_) if session.has_answered_within(ANSWER_TIMEOUT) => {}
                Err(_) => {
                    session.abandon("it answers no more");
                    return Err(session.closed_error());
                }
            }
        }
    }

    /// The first row of the answer to [`call`](Self::call).
    pub(crate) async fn call_row(
        &self,
        statement: &str,
        parameters: &[&dyn Param],
    ) -> Result<Row, StoreError> {
        let rows = self.call(statement, parameters).await?;
        let row = rows.into_iter().next();
        row.ok_or_else(|| StoreError::unreadable("nothing"))
    }

    /// Returns a waiter for notifications that arrive from now on.
    pub(crate) fn listen(
        &self,
        kind: NotificationKind,
        subject: impl Display,
    ) -> NotificationWaiter {
        self.notifier.listen(kind, &subject.to_string())
    }

    pub(crate) fn control(&self) -> &ReconnectingSession {
        &self.control
    }

    pub(crate) fn listener(&self) -> Option<&ReconnectingSession> {
        self.listener.as_ref()
    }

    /// The present listening session. Waits briefly if it is being dialled.
    pub(crate) async fn listening_session(&self) -> Result<Arc<Session>, StoreError> {
        match &self.listener {
            Some(listener) => listener.session().await,
            None => Err(StoreError::rejected("nobody can listen through a pooler")),
        }
    }

    /// Whether the session leads directly to the server, so that its end on the server's side means
    /// its end on ours (P7).
    pub(crate) fn is_direct(&self, session: &Session, server_info: &ServerInfo) -> bool {
        let detected = || looks_direct(session, server_info);
        self.config.direct.unwrap_or_else(detected)
    }

    /// The control session and the listening session, if both are open, direct (P7), and of the
    /// same run of the server.
    pub(crate) fn direct_sessions(&self) -> Option<[Arc<Session>; 2]> {
        let sessions = [
            self.control().current()?,
            self.listener().and_then(ReconnectingSession::current)?,
        ];
        let facts = self.facts();
        let ((server_info, identity), (listener_info, listener_identity)) =
            (facts.control?, facts.listener?);
        // The facts are those of one session, and say nothing about its successor.
        let is_direct = |session: &Session, server_info: &ServerInfo| {
            session.pid() == Some(server_info.pid) && self.is_direct(session, server_info)
        };
        let are_direct =
            is_direct(&sessions[0], &server_info) && is_direct(&sessions[1], &listener_info);
        (are_direct && identity.session == listener_identity.session).then_some(sessions)
    }

    /// Whether our sessions can prove that this process lives. If not, our grants end only by their
    /// TTL, even if another backend of the same instance has a proof and loses it (P13).
    pub(crate) async fn can_prove_liveness(&self) -> Result<bool, StoreError> {
        // The session that will carry the request: there may be none at the moment.
        let session = self.control().session().await?;
        let control = self.facts.lock().control.clone();
        let is_direct = control.is_some_and(|(info, _)| self.is_direct(&session, &info));
        Ok(is_direct && self.listener().is_some())
    }

    /// Whether this process waits until the TTL of a dead holder has passed.
    pub(crate) fn waits_for_ttl(&self) -> bool {
        let config = &self.config;
        config.takeover == Takeover::WaitOut
            || config.leases == Leases::Row
            || self.schema_waits_for_ttl()
    }

    /// Whether all processes of the schema wait for the TTL: it was made with [`Leases::Row`].
    pub(crate) fn schema_waits_for_ttl(&self) -> bool {
        let facts = self.facts.lock();
        facts
            .control
            .as_ref()
            .is_some_and(|(_, identity)| identity.by_row)
    }

    pub(crate) fn facts(&self) -> ServerFacts {
        self.facts.lock().clone()
    }
}

impl fmt::Debug for Connections {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Connections")
            .field("store", &self.store)
            .field("control", &self.control)
            .field("listener", &self.listener)
            .finish_non_exhaustive()
    }
}

/// Whether there is evidence that the session leads directly to the server (P7).
pub(crate) fn looks_direct(session: &Session, server_info: &ServerInfo) -> bool {
    server_info.has_same_addresses(session.addresses()) && !session.may_be_relayed()
}

/// Quotes a name as an SQL identifier.
pub(crate) fn quote_identifier(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

/// The server ends a silent session only after every lease that was confirmed over it has run out.
fn options(config: &PostgresConfig) -> SessionOptions {
    let silence = config.max_ttl + PROBE_INTERVAL + PROBE_TIMEOUT;
    SessionOptions {
        idle: silence,
        silence,
        custom_plans: false,
    }
}

/// The same for a session that may be idle for long.
pub(crate) fn options_without_idle_limit(config: &PostgresConfig) -> SessionOptions {
    SessionOptions {
        idle: Duration::ZERO,
        ..options(config)
    }
}

/// Reads and checks a configuration, and returns it with the schema and the server that it names.
pub(crate) fn resolve(
    config: PostgresConfig,
) -> Result<(PostgresConfig, Schema, Target), ConnectError> {
    let mut config = config.checked()?;
    // Accepts `Duration::MAX` as "no limit", and keeps later arithmetic from overflowing.
    config.connect_timeout = config.connect_timeout.min(Duration::from_hours(24));
    let (shortest, longest) = (Duration::from_millis(100), Duration::from_hours(30 * 24));
    config.clean_every = config.clean_every.clamp(shortest, longest);
    // The schema stores it in milliseconds, and every process compares its own with that.
    config.max_ttl = Duration::from_millis(unsigned(milliseconds(config.max_ttl)));
    let schema = Schema::new(&config.schema)?;
    let target = Target::new(
        &config.url,
        &config.application_name,
        config.connect_timeout,
        config.credential_provider.clone(),
    )?;
    Ok((config, schema, target))
}

/// Dials with our own settings, whatever the defaults of role and database are. Poolers refuse
/// them, and get a session with the defaults. Also returns whether the settings were refused.
pub(crate) async fn dial_control(
    target: &Target,
    config: &PostgresConfig,
) -> Result<(Session, bool), ConnectError> {
    let dial = |options| Box::pin(target.dial(options));
    match dial(Some(options_without_idle_limit(config))).await {
        Err(ConnectError::Pooler { .. }) => Ok((dial(None).await?, true)),
        dialled => Ok((dialled?, false)),
    }
}

/// Opens sessions and prepares them for use.
struct SessionFactory {
    config: PostgresConfig,
    schema: Schema,
    target: Target,
    notifier: Arc<Notifier>,
    facts: Arc<Mutex<ServerFacts>>,
    reports: Arc<LivenessReports>,
    data_check: Arc<DataCheck>,
}

impl SessionFactory {
    /// Call it after the first control session, which reads the store's identity.
    fn store_id(&self) -> StoreId {
        let control = self.facts.lock().control.clone();
        let memory = control.map_or_else(String::new, |(_, identity)| identity.memory);
        // The cluster without its timeline: a promoted standby is the same store.
        let cluster = memory.split('/').next().unwrap_or_default();
        let database = self.target.params().config.get_dbname().unwrap_or("");
        let schema = self.schema.as_str();
        StoreId::new(format!("postgres:{cluster}/{database}/{schema}"))
    }

    async fn control_session(&self, migrate: bool) -> Result<Session, ConnectError> {
        let (session, _) = dial_control(&self.target, &self.config).await?;
        let handshake = server_info::handshake(&session, &self.target);
        let server_info = self.in_time(handshake).await?;
        if migrate {
            let pooled = server_info::refuse_pooler(&session, &server_info, &self.target).is_err();
            schema::prepare(session.client(), &self.schema, &self.config, pooled).await?;
        }
        self.in_time(self.set_up_control(session, server_info))
            .await
    }

    async fn in_time<T>(
        &self,
        setup: impl Future<Output = Result<T, ConnectError>>,
    ) -> Result<T, ConnectError> {
        let done = lenient_timeout(SETUP_TIMEOUT, Box::pin(setup)).await;
        done.map_err(|_| ConnectError::TimedOut {
            host: self.target.hosts_for_display(),
            within: SETUP_TIMEOUT,
        })?
    }

    async fn set_up_control(
        &self,
        session: Session,
        server_info: ServerInfo,
    ) -> Result<Session, ConnectError> {
        // The old proof of liveness is withdrawn first. Otherwise the store could find its lock free,
        // take this process for dead, and give away leases that this session renews (P14).
        let withdrawn = self.reports.withdraw(&session).await;
        withdrawn.map_err(|error| ConnectError::NotNow {
            host: self.target.hosts_for_display(),
            source: error.into_cause(),
        })?;
        self.terminate_previous(&session).await;
        let identity =
            server_info::read_identity(&session, &self.schema, &self.config, &self.data_check)
                .await?;
        let settings = guarantees::probe(&session).await?;
        // Warms up the server's plans. A failure shows when it matters.
        drop(session.query(&self.schema.sql(WARM_UP), &[]).await);
        let mut facts = self.facts.lock();
        facts.control = Some((server_info, identity));
        facts.settings = Some(settings);
        drop(facts);
        self.target.control_session_started();
        Ok(session)
    }

    /// Terminates the previous control session's backend: it may still execute a request, and grant
    /// a lease that nobody here knows of. Skipped behind a pooler, where that backend serves others
    /// by now, and on a Unix socket, where only the PID identifies it: after a restart of the
    /// server that may be another client's.
    async fn terminate_previous(&self, session: &Session) {
        let facts = self.facts.lock().clone();
        let (Some(_), Some((previous, _))) = (facts.listener, facts.control) else {
            return;
        };
        let Some(port) = previous.client.map(|client| i32::from(client.port())) else {
            return;
        };
        let terminate = "select pg_catalog.pg_terminate_backend(a.pid) from pg_catalog.pg_stat_activity as a \
            where a.pid = $1 and a.client_port = $2";
        drop(session.query(terminate, &[&previous.pid, &port]).await);
    }

    async fn first_listener(
        &self,
        control: &ReconnectingSession,
    ) -> Result<Option<Session>, ConnectError> {
        let mut listener = self.listener_session().await;
        if listener.as_ref().is_ok_and(Session::has_substitute_pid)
            && listen_check::loses_notifications(control, &self.notifier, &self.schema).await
        {
            self.facts.lock().listener = None;
            listener = Err(ConnectError::Pooler {
                host: self.target.hosts_for_display(),
                noticed: "a test notification didn't reach the listening session".to_owned(),
            });
        }
        match listener {
            Err(ConnectError::Pooler { noticed, .. }) => {
                let bus = match self.config.spill {
                    Spill::Always => "subscribers poll once a second and get only stored messages",
                    Spill::Overflow | Spill::Never => "there is no bus without `spill=always`",
                };
                tracing::warn!(
                    noticed,
                    "a pooler stands between this process and Postgres: {bus}, waiters look once a second, and the leases of \
                     a dead process are free after their TTL; a URL that leads to the server itself has all that at once"
                );
                let settings = self.facts.lock().settings.clone();
                let isolation = settings.map(|settings| settings.isolation);
                if let Some(isolation) = isolation.filter(|isolation| isolation != "read committed")
                {
                    tracing::warn!(
                        isolation,
                        "statements fail when others change the same rows: let `default_transaction_isolation` be `read committed` for this role"
                    );
                }
                Ok(None)
            }
            listener => listener.map(Some),
        }
    }

    async fn listener_session(&self) -> Result<Session, ConnectError> {
        let session = self.target.dial(Some(options(&self.config))).await?;
        self.in_time(self.set_up_listener(session)).await
    }

    async fn set_up_listener(&self, session: Session) -> Result<Session, ConnectError> {
        self.notifier.receive_from(&session, self.schema.channel());
        let server_info = server_info::handshake(&session, &self.target).await?;
        server_info::refuse_pooler(&session, &server_info, &self.target)?;
        let identity =
            server_info::read_identity(&session, &self.schema, &self.config, &self.data_check)
                .await?;
        // The shared lock shows, for as long as the session lasts, that the schema is in use (I5).
        let (channel, fleet_lock) = (self.schema.channel(), self.schema.fleet_lock());
        let mut start = vec![
            format!("listen \"{channel}\""),
            format!("select pg_catalog.pg_advisory_lock_shared({fleet_lock})"),
        ];
        for channel in self.notifier.channels() {
            start.push(format!("listen {}", quote_identifier(&channel)));
        }
        let listening = session.client().batch_execute(&start.join("; ")).await;
        listening.map_err(|error| ConnectError::failed("listen", error))?;
        self.facts.lock().listener = Some((server_info, identity));
        Ok(session)
    }
}

struct ControlDialler(Arc<SessionFactory>);

impl Dialler for ControlDialler {
    async fn dial(&self) -> Result<Session, ConnectError> {
        self.0.control_session(false).await
    }
}

/// Probes each listening session, and tells the notifier when it starts and ends. It is also one of
/// the two sessions that prove that this process lives: see `liveness.rs`.
struct ListenerDialler(Arc<SessionFactory>);

impl Dialler for ListenerDialler {
    async fn dial(&self) -> Result<Session, ConnectError> {
        self.0.listener_session().await
    }

    fn session_started(&self, session: &Arc<Session>) {
        self.0.notifier.connected();
        tokio::spawn(probe(Arc::downgrade(session), self.0.data_check.clone()));
    }

    fn session_ended(&self) {
        self.0.notifier.disconnected();
    }
}

/// Probes the listening session: a session that only receives cannot tell silence from a dead peer
/// (U5).
///
/// After a failure the session is abandoned, not closed: it may be part of the proof that this
/// process lives, until the store has been told otherwise (P14).
async fn probe(session: Weak<Session>, data_check: Arc<DataCheck>) {
    let mut ticks = interval(PROBE_INTERVAL);
    loop {
        ticks.tick().await;
        let Some(session) = session.upgrade().filter(|session| !session.is_ended()) else {
            return;
        };
        let answer = data_check.probe(&session);
        let why = match lenient_timeout(PROBE_TIMEOUT, answer).await {
            Ok(Ok(true)) => DEMOTED,
            Ok(Ok(false)) => continue,
            // An error from the server is an answer, too.
            Ok(Err(error)) if error.as_db_error().is_some() => continue,
            Ok(Err(_)) | Err(_) => "a probe was not answered in time",
        };
        session.abandon(why);
        return;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn spans_are_brought_to_what_the_store_can_do() -> Result<(), ConnectError> {
        let config = PostgresConfig::new("postgres://me@h/db")
            .clean_every(Duration::ZERO)
            .max_ttl(Duration::from_secs(10) / 3);
        let (config, ..) = resolve(config)?;
        assert_eq!(config.clean_every, Duration::from_millis(100));
        assert_eq!(config.max_ttl, Duration::from_millis(3_333));
        Ok(())
    }
}
