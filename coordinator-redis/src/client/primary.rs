//! A client that follows the primary across failovers.
//!
//! It finds the primary through Sentinel, or by checking the role of each listed server. Listeners
//! report a disconnect when the primary changes.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use coordinator_backend_kit::{LoginRefused, Mutex, StoreError, lenient_timeout};
use tokio::sync::watch;
use tokio::time::Instant;

use super::freshness::Freshness;
use super::gather::gather;
use super::refresher::Refresher;
use super::sentinel::Sentinels;
use super::subscription_router::{self, ChannelRoutes, Route};
use super::{
    Client, ClientFactory, Listener, PipelineResults, PubSubMode, PubSubModeReceiver, ServerKind,
    is_replica,
};
use crate::endpoint::{Endpoint, Host, Topology};
use crate::error::{ConnectError, combined_error};
use crate::reply::Value;
use crate::script::Script;

/// How often to check the primary when there are no errors.
const REFRESH_INTERVAL: Duration = Duration::from_secs(1);
/// How long the primary may take to report its role before other servers are tried.
const ROLE_TIMEOUT: Duration = Duration::from_secs(2);
/// The role check timeout with Sentinel. It is shorter because the check delays the next Sentinel
/// query.
const ROLE_TIMEOUT_WITH_SENTINELS: Duration = Duration::from_millis(500);
/// After finding a primary, how long to wait for hosts listed before it in the URL. If a
/// misconfiguration leaves two primaries, all processes should pick the first.
const GRACE: Duration = Duration::from_millis(500);

pub(super) struct PrimaryClient {
    factory: Arc<dyn ClientFactory>,
    /// The addresses of the servers or Sentinels, for logs and errors.
    address: String,
    discovery: PrimaryDiscovery,
    current: Mutex<Option<Primary>>,
    /// The authentication error from the last discovery attempt, if there was one.
    refusal: Mutex<Option<LoginRefused>>,
    /// Incremented whenever `current` changes, while its lock is held.
    changed: watch::Sender<u64>,
    refresher: Refresher,
    /// Has no effect without Sentinels, because only the old primary itself could be asked.
    freshness: Freshness,
    /// Capacity of each listener's event queue, in bytes.
    listen_bytes: usize,
}

/// How to find the primary.
enum PrimaryDiscovery {
    /// Query each server's role.
    Servers(Vec<Host>),
    Sentinels(Sentinels),
}

#[derive(Clone)]
struct Primary {
    host: Host,
    client: Arc<dyn Client>,
}

/// The role that a server reports.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Role {
    Primary,
    Replica,
    /// The query failed.
    Unknown,
    /// The query timed out.
    TimedOut,
}

impl PrimaryClient {
    /// Finds the primary and tracks it until the client is dropped.
    pub(super) async fn connect(
        endpoint: &Endpoint,
        factory: Arc<dyn ClientFactory>,
        listen_bytes: usize,
    ) -> Result<Arc<Self>, ConnectError> {
        let hosts: Vec<String> = endpoint.hosts.iter().map(Host::to_string).collect();
        let discovery = match &endpoint.topology {
            Topology::Sentinel { name, .. } => {
                let sentinels = Sentinels::new(name, &endpoint.hosts, factory.as_ref())?;
                PrimaryDiscovery::Sentinels(sentinels)
            }
            Topology::Server | Topology::Cluster => {
                PrimaryDiscovery::Servers(endpoint.hosts.clone())
            }
        };
        let client = Arc::new(Self {
            factory,
            address: hosts.join(","),
            discovery,
            current: Mutex::default(),
            refusal: Mutex::default(),
            changed: watch::Sender::new(0),
            refresher: Refresher::default(),
            freshness: Freshness::new(),
            listen_bytes,
        });
        client.set_primary(client.find_primary(None).await?);
        client.refresher.start(&client, &client.factory.closer(), REFRESH_INTERVAL, Self::refresh);
        Ok(client)
    }

    fn current_primary(&self) -> Option<Primary> {
        self.current.lock().clone()
    }

    fn primary(&self) -> Result<Arc<dyn Client>, StoreError> {
        self.current_primary().map(|primary| primary.client).ok_or_else(|| self.unavailable())
    }

    /// Returns the error for a request made while the primary is unknown.
    fn unavailable(&self) -> StoreError {
        match self.refusal.lock().clone() {
            Some(refusal) => StoreError::unavailable(refusal),
            None => StoreError::unavailable("no Redis primary is available"),
        }
    }

    fn set_primary(&self, primary: Primary) {
        tracing::debug!(host = %primary.host, "found the primary");
        self.set(Some(primary));
    }

    /// Records that this server is no longer the primary.
    fn clear_primary(&self, primary: &Primary) {
        tracing::debug!(host = %primary.host, "server is no longer the primary");
        self.set(None);
    }

    fn set(&self, primary: Option<Primary>) {
        let mut current = self.current.lock();
        *current = primary;
        self.changed.send_modify(|version| *version += 1);
    }

    /// Finds the primary and connects to it, skipping a server that has just timed out.
    async fn find_primary(&self, timed_out: Option<&Host>) -> Result<Primary, ConnectError> {
        match &self.discovery {
            PrimaryDiscovery::Sentinels(sentinels) => {
                let began = Instant::now();
                let host = sentinels.primary(&self.address).await?;
                self.freshness.record_query(began, sentinels.has_majority());
                self.connect_to(&host).await.map_err(|error| match error {
                    // Either Sentinel's information is stale, or the promotion hasn't completed
                    // yet.
                    ConnectError::Replica { .. } | ConnectError::Unreachable { .. } => {
                        self.no_primary(error)
                    }
                    other => other,
                })
            }
            PrimaryDiscovery::Servers(hosts) => {
                let mut attempts = Vec::new();
                for host in hosts.iter().filter(|host| Some(*host) != timed_out) {
                    attempts.push(self.connect_to(host));
                }
                let mut errors = Vec::new();
                for attempt in gather(attempts, grace).await.into_iter().flatten() {
                    match attempt {
                        Ok(primary) => return Ok(primary),
                        Err(error) => errors.push(error),
                    }
                }
                Err(combined_error(errors, |source| self.no_primary(source)))
            }
        }
    }

    async fn connect_to(&self, host: &Host) -> Result<Primary, ConnectError> {
        let client = self.factory.client(host, ServerKind::Primary)?;
        client.ensure_connected().await?;
        Ok(Primary { host: host.clone(), client })
    }

    fn no_primary(&self, source: impl Into<coordinator_core::BoxError>) -> ConnectError {
        ConnectError::NoPrimary { host: self.address.clone(), source: source.into() }
    }

    /// Verifies the current primary, and looks for a new one if necessary.
    async fn refresh(self: Arc<Self>) {
        let successor = self.find_successor().await;
        let refusal = successor.as_ref().err().and_then(|error| LoginRefused::find(error));
        *self.refusal.lock() = refusal.cloned();
        let current_host = self.current_primary().map(|primary| primary.host);
        match successor {
            Ok(Some(primary)) if current_host.as_ref() != Some(&primary.host) => {
                self.set_primary(primary);
            }
            // The existing client reconnects automatically.
            Ok(_) => {}
            Err(error) => tracing::debug!(%error, "cannot find the primary"),
        }
    }

    /// Returns `None` if the current primary is confirmed, and otherwise runs discovery. A demoted
    /// primary is cleared first.
    async fn find_successor(&self) -> Result<Option<Primary>, ConnectError> {
        let Some(current) = self.current_primary() else {
            return self.find_primary(None).await.map(Some);
        };
        let role = match &self.discovery {
            PrimaryDiscovery::Servers(_) => query_role(current.client.as_ref(), ROLE_TIMEOUT).await,
            PrimaryDiscovery::Sentinels(sentinels) => {
                let began = Instant::now();
                match sentinels.primary(&self.address).await {
                    // Sentinel has replaced this primary, so its grants are no longer valid (I8).
                    Ok(host) if host != current.host => Role::Replica,
                    Ok(_) | Err(_) => {
                        self.freshness.record_query(began, sentinels.has_majority());
                        match query_role(current.client.as_ref(), ROLE_TIMEOUT_WITH_SENTINELS).await
                        {
                            Role::Replica => Role::Replica,
                            Role::Primary | Role::Unknown | Role::TimedOut => Role::Primary,
                        }
                    }
                }
            }
        };
        match role {
            Role::Primary => return Ok(None),
            Role::Replica => self.clear_primary(&current),
            Role::Unknown | Role::TimedOut => {}
        }
        let timed_out = (role == Role::TimedOut).then_some(&current.host);
        self.find_primary(timed_out).await.map(Some)
    }
}

/// Returns how much longer to wait once a primary is found. No wait is needed if all earlier hosts
/// have responded.
fn grace(attempts: &[Option<Result<Primary, ConnectError>>]) -> Option<Duration> {
    let first = attempts.iter().position(|attempt| matches!(attempt, Some(Ok(_))))?;
    let is_decided = attempts.iter().take(first).all(Option::is_some);
    Some(if is_decided { Duration::ZERO } else { GRACE })
}

async fn query_role(client: &dyn Client, limit: Duration) -> Role {
    let command = vec!["INFO".into(), "replication".into()];
    let Ok(result) = lenient_timeout(limit, client.command(command)).await else {
        return Role::TimedOut;
    };
    match result.as_ref().map(Value::text) {
        Ok(Ok(info)) if is_replica(info) => Role::Replica,
        Ok(Ok(_)) => Role::Primary,
        Ok(Err(_)) | Err(_) => Role::Unknown,
    }
}

#[async_trait]
impl Client for PrimaryClient {
    fn address(&self) -> String {
        self.address.clone()
    }

    async fn ensure_connected(&self) -> Result<(), ConnectError> {
        match self.current_primary() {
            Some(primary) => primary.client.ensure_connected().await,
            None => Err(self.no_primary("discovery is still in progress")),
        }
    }

    async fn eval(
        &self,
        script: &'static Script,
        keys: Vec<Bytes>,
        args: Vec<Bytes>,
    ) -> Result<Value, StoreError> {
        let (mut changed, primary) = {
            // Subscribe under the lock, so that only a later change fails the request.
            let current = self.current.lock();
            (self.changed.subscribe(), current.clone())
        };
        let primary = primary.ok_or_else(|| self.unavailable())?.client;

        let confirmed = async {
            let reply = primary.eval(script, keys, args).await?;
            if self.freshness.is_query_due() {
                self.refresher.request();
            }
            if script.is_takeover() {
                tokio::select! {
                    () = self.freshness.wait(|| self.refresher.request()) => {}
                    () = self.refresher.stopped() => {}
                }
            }
            Ok(reply)
        };
        // T8: a primary that has been replaced may never respond.
        let reply = tokio::select! {
            biased;
            reply = confirmed => Some(reply),
            _ = changed.changed() => None,
        };

        // I8: the Sentinels may have confirmed the next primary, and not the one that replied.
        let may_be_stale = script.is_takeover() && changed.has_changed().unwrap_or(true);
        self.refresher.observe(match reply {
            Some(reply) if !may_be_stale => reply,
            _ => Err(StoreError::indeterminate("the primary has changed")),
        })
    }

    fn note_ttl(&self, ttl: Duration) {
        self.freshness.note_ttl(ttl);
    }

    async fn publish(
        &self,
        mode: PubSubMode,
        batch: Vec<(Bytes, Bytes)>,
    ) -> Vec<Result<(), StoreError>> {
        let results = match self.primary() {
            Ok(primary) => primary.publish(mode, batch).await,
            Err(error) => vec![Err(error); batch.len()],
        };
        results.into_iter().map(|result| self.refresher.observe(result)).collect()
    }

    async fn pipeline(&self, commands: Vec<Vec<Bytes>>) -> PipelineResults<Value> {
        self.refresher.observe(self.primary()?.pipeline(commands).await)
    }

    async fn listen(self: Arc<Self>, mode: PubSubModeReceiver) -> Result<Listener, StoreError> {
        let changed = self.changed.subscribe();
        let bytes = self.listen_bytes;
        Ok(subscription_router::open(self, changed, mode, bytes))
    }
}

impl ChannelRoutes for PrimaryClient {
    fn route(&self, _channel: &[u8]) -> Option<Route> {
        let current = self.current.lock();
        Some(Route { id: *self.changed.borrow(), client: current.as_ref()?.client.clone() })
    }

    fn request_recheck(&self) {
        self.refresher.request();
    }
}
