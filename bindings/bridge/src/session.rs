//! Executes the host's requests against the node.

use std::panic::AssertUnwindSafe;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use coordinator_node::Bytes;
use futures_util::FutureExt as _;
use serde_json::{Value, json};
use tokio::runtime::{self, Runtime};
use tokio_util::sync::CancellationToken;
use tracing::Level;

use crate::callbacks::Callbacks;
use crate::connection::{Connection, State};
use crate::error::{Error, Kind};
use crate::events::{Events, Notice, Waiter};
use crate::fence::Fenced;
use crate::freezes::Freezes;
use crate::leases::Leases;
use crate::metrics::Metrics;
use crate::protocol::{Call, Connect, Operation, Source};
use crate::services::Registry;
use crate::streams::{Stream, topic};
use crate::table::{Handle, Table, lock, new_handle};
use crate::watchdog::Watchdog;
use crate::{fence, json, locks, logs, queries, services};

const DEFAULT_STALL_LIMIT: Duration = Duration::from_secs(60);

pub(crate) struct Session {
    pub(crate) events: Arc<Events>,
    pub(crate) watchdog: Arc<Watchdog>,
    pub(crate) connection: Arc<Connection>,
    pub(crate) leases: Arc<Leases>,
    pub(crate) callbacks: Arc<Callbacks>,
    pub(crate) services: Arc<Registry>,
    pub(crate) fenced: Fenced,
    /// Don't enter this on a host's thread. That panics once the thread's locals are destroyed,
    /// which uWSGI does before it finalizes Python.
    runtime: Mutex<Option<runtime::Handle>>,
    metrics: OnceLock<Metrics>,
    operations: Table<CancellationToken>,
    streams: Table<Arc<Stream>>,
}

impl Session {
    pub(crate) fn new(events: Events, runtime: &Runtime) -> Self {
        let events = Arc::new(events);
        Self {
            leases: Arc::new(Leases::new(events.clone())),
            callbacks: Arc::new(Callbacks::new(events.clone())),
            events,
            watchdog: Arc::default(),
            connection: Arc::new(Connection::new()),
            services: Arc::default(),
            fenced: Fenced::default(),
            runtime: Mutex::new(Some(runtime.handle().clone())),
            metrics: OnceLock::new(),
            operations: Table::default(),
            streams: Table::default(),
        }
    }

    /// Spawns an operation. Tasks start in order, which keeps publishes and saves in order.
    pub(crate) fn start(
        self: Arc<Self>,
        operation: Operation,
        payload: Bytes,
        waiter: Option<Waiter>,
    ) -> Handle {
        let (id, canceled) = (new_handle(), CancellationToken::new());
        self.operations.insert(id, canceled.clone());
        // A service stops itself.
        let is_droppable = !matches!(operation, Operation::Serve(_));
        self.clone().spawn(async move {
            let run = AssertUnwindSafe(self.run(id, operation, payload, &canceled)).catch_unwind();
            let result = tokio::select! {
                biased;
                () = canceled.cancelled(), if is_droppable => {
                    Err(Error::new(Kind::Canceled, "the operation was canceled"))
                }
                result = run => result.unwrap_or_else(|_| {
                    Err(Error::new(Kind::Internal, "Coordinator panicked; see standard error"))
                }),
            };
            self.operations.remove(id);
            let (notice, payloads) = match result {
                Ok((value, payloads)) => (Notice::Done { id, value }, payloads),
                Err(error) => (Notice::Failed { id, error }, Vec::new()),
            };
            self.events.deliver(&notice, payloads, waiter);
        });
        id
    }

    #[expect(clippy::unit_arg, reason = "`()` converts to null")]
    async fn run(
        &self,
        id: Handle,
        operation: Operation,
        payload: Bytes,
        canceled: &CancellationToken,
    ) -> Result<(Value, Vec<Bytes>), Error> {
        let (connection, this) = (&self.connection, (id, canceled.clone()));
        let value = match operation {
            Operation::Connect(options) => Box::pin(self.connect(id, *options)).await?,
            Operation::Close => match connection.stop_connecting() {
                Some(node) => self.leases.close(&node).await?.into(),
                None => Value::Null,
            },
            Operation::Closing => connection.eventually().await?.draining().await.into(),
            Operation::Acquire(options) => Box::pin(locks::acquire(self, this, options)).await?,
            Operation::Release { lease } => self.leases.release(lease).await?.into(),
            Operation::Tick { lease, period, due } => {
                let due = due.map(Duration::from);
                self.leases.get(lease)?.tick(due, period.0).await?.into()
            }
            Operation::Draining { lease } => self.leases.get(lease)?.draining().await?.into(),
            Operation::Load { lease } => self.leases.get(lease)?.load().await?.into(),
            Operation::Save { lease, position } => {
                self.leases.get(lease)?.save(position).await?.into()
            }
            Operation::Serve(service) => {
                Box::pin(services::serve(self, this, service)).await?.into()
            }
            Operation::StopServices { only } => self.services.stop(only).await.into(),
            Operation::Query(query) => {
                Box::pin(queries::run(
                    &connection.soon().await?,
                    &self.services,
                    query,
                ))
                .await?
            }
            Operation::Publish {
                topic: name,
                channel,
            } => {
                let bus = connection.soon().await?.bus();
                bus.publish(&topic(name, channel), &payload).await?.into()
            }
            Operation::Open(source) => {
                let node = match source {
                    Source::Topic { .. } => connection.soon().await?,
                    Source::Members | Source::Leader { .. } => connection.eventually().await?,
                };
                let stream = Box::pin(Stream::open(&node, source)).await?;
                self.streams.insert(id, Arc::new(stream)).into()
            }
            Operation::Next { stream } => match self.streams.get(stream) {
                Some(stream) => {
                    let (items, payloads) = stream.next().await.into_iter().unzip();
                    return Ok((Value::Array(items), payloads));
                }
                None => json!([]),
            },
        };
        Ok((value, Vec::new()))
    }

    #[expect(clippy::unit_arg, reason = "`()` converts to null")]
    pub(crate) fn call(self: &Arc<Self>, call: Call) -> Result<Value, Error> {
        let held = |lease| self.leases.get(lease);
        Ok(match call {
            Call::Cancel { id } => self.clone().cancel(id).into(),
            Call::Finish { lease, error } => self.leases.finish(lease, error).into(),
            Call::Reply { id, value, error } => self
                .callbacks
                .reply(id, error.map_or(Ok(value), Err))
                .into(),
            Call::TrustLeft { lease } => held(lease)
                .map_or(0.0, |it| it.view.trust_left().as_secs_f64())
                .into(),
            Call::IsDraining { lease } => held(lease)?.is_draining().into(),
            Call::Progress { lease } => held(lease)?.view.progress().into(),
            Call::Owns { lease, key } => held(lease)?.owns(&key)?.into(),
            Call::TokenOf { lease, name } => held(lease)?.part(&name)?.token.get().into(),
            Call::Fence(it) => json!(fence::step(&*held(it.lease)?, &it, &self.fenced)?),
            Call::LoseLease { name } => self.leases.lose(&name)?.into(),
            Call::Members => match self.connection.state() {
                State::Connecting(_) => json!([]),
                _ => json::members(&self.connection.now()?.members()),
            },
            Call::Announce { metadata } => {
                let announced = self.connection.now()?.members().announce(metadata);
                announced
                    .map_err(|error| Error::new(Kind::Invalid, error))?
                    .into()
            }
            Call::Health => json::health(self.connection.state(), &self.leases.stuck()),
            Call::Metrics => self.render_metrics()?.into(),
        })
    }

    /// Releases everything without waiting for the host's work, and shuts the node down.
    pub(crate) async fn shut_down(&self) {
        let Some(node) = self.connection.stop_connecting() else {
            return;
        };
        self.connection.close();
        // Start draining first, so that no service starts more work.
        node.shutdown().now_or_never();
        self.operations.take_all().for_each(|it| it.cancel());
        self.streams.take_all().for_each(drop);
        self.leases.interrupt_all();
        // There is no caller to report to, and unreleased leases expire.
        node.shutdown().await.ok();
    }

    /// Drops the handle of a runtime that has shut down, which closes its file descriptors.
    pub(crate) fn forget_runtime(&self) {
        lock(&self.runtime).take();
    }

    fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let runtime = lock(&self.runtime).clone();
        if let Some(runtime) = runtime {
            runtime.spawn(task);
        }
    }

    async fn connect(&self, id: Handle, options: Connect) -> Result<Value, Error> {
        let level = if options.debug == Some(true) {
            Level::DEBUG
        } else if options.quiet == Some(true) {
            Level::WARN
        } else {
            Level::INFO
        };
        logs::attach(
            self.events.clone(),
            level,
            Freezes::new(self.leases.clone()),
        );
        let default = DEFAULT_STALL_LIMIT.max(options.ttl.map_or(Duration::ZERO, |ttl| 3 * ttl.0));
        let stall_limit = options.stall_limit.map_or(default, Duration::from);
        if stall_limit.is_zero() {
            return Err(Error::new(
                Kind::Invalid,
                "stall_limit must be greater than zero",
            ));
        }
        self.watchdog.set_stall_limit(stall_limit);
        self.leases.configure(&options);
        if options.metrics == Some(true) {
            self.metrics.set(Metrics::attach()?).ok();
        }
        let credentials = (self.callbacks.clone(), id);
        self.connection.open(options, credentials).await
    }

    fn render_metrics(&self) -> Result<String, Error> {
        let missing = || Error::new(Kind::Invalid, "set the node's `metrics` option first");
        let is_ready = self.connection.now().is_ok_and(|it| it.health().is_ready());
        let metrics = self.metrics.get().ok_or_else(missing)?;
        Ok(metrics.render(is_ready, self.leases.stuck().len()))
    }

    fn cancel(self: Arc<Self>, id: Handle) {
        // On the node's thread, this can't race with the operation's completion.
        self.clone().spawn(async move {
            if let Some(operation) = self.operations.remove(id) {
                operation.cancel();
            }
            if let Some(stream) = self.streams.remove(id) {
                stream.closed.cancel();
            }
            self.leases.finish(id, None);
        });
    }
}
