//! Executes the host's requests against the node.

use std::panic::AssertUnwindSafe;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use coordinator_node::{Bytes, Credentials, Node};
use futures_util::{FutureExt as _, TryFutureExt as _};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;
use tracing::Level;

use crate::callbacks::Callbacks;
use crate::error::{Error, Kind};
use crate::events::{Events, Notice, Waiter};
use crate::leases::Leases;
use crate::protocol::{Call, Connect, Operation, Service, configure};
use crate::services::Runner;
use crate::streams::{Stream, topic};
use crate::table::{Handle, Table, lock, new_handle};
use crate::watchdog::Watchdog;
use crate::{fence, json, locks, logs, memory};

const DEFAULT_STALL_LIMIT: Duration = Duration::from_secs(60);

pub(crate) struct Session {
    pub(crate) events: Arc<Events>,
    pub(crate) watchdog: Arc<Watchdog>,
    pub(crate) leases: Arc<Leases>,
    callbacks: Arc<Callbacks>,
    node: Mutex<Option<Node>>,
    operations: Table<CancellationToken>,
    streams: Table<Arc<Stream>>,
}

#[derive(Deserialize)]
struct Login {
    user: Option<String>,
    password: String,
}

impl Session {
    pub(crate) fn new(events: Events) -> Self {
        let events = Arc::new(events);
        Self {
            leases: Arc::new(Leases::new(events.clone())),
            callbacks: Arc::new(Callbacks::new(events.clone())),
            events,
            watchdog: Arc::default(),
            node: Mutex::default(),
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
        // Dropping a schedule would release its lease during a run, so it stops itself instead.
        let is_droppable = !matches!(operation, Operation::Serve(Service::Schedule(_)));
        tokio::spawn(async move {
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
        let value = match operation {
            Operation::Connect(options) => Box::pin(self.connect(id, *options)).await?,
            Operation::Close => self.node()?.shutdown().await?.into(),
            Operation::Closing => self.node()?.draining().await.into(),
            Operation::Acquire(options) => {
                let guard = Box::pin(locks::acquire(&self.node()?, options)).await?;
                let drain_timeout = self.leases.drain_timeout();
                guard
                    .map(|guard| self.leases.hold(id, guard, canceled.clone(), drain_timeout))
                    .into()
            }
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
            Operation::Serve(service) => Box::pin(self.runner(id, canceled)?.run(service))
                .await?
                .into(),
            Operation::Publish {
                topic: name,
                channel,
            } => self
                .node()?
                .bus()
                .publish(&topic(name, channel), &payload)
                .await?
                .into(),
            Operation::Open(source) => {
                let stream = Stream::open(&self.node()?, source).await?;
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
            Call::Fence { lease, action } => fence::statement(&*held(lease)?, action)?,
            Call::FenceFailed {
                lease,
                code,
                detail,
            } => fence::check_failure(&*held(lease)?, code.as_deref(), detail.as_deref())?.into(),
            Call::Members => json::members(&self.node()?.members()),
            Call::Announce { metadata } => {
                let announced = self.node()?.members().announce(metadata);
                announced
                    .map_err(|error| Error::new(Kind::Invalid, error))?
                    .into()
            }
            Call::Health => json::health(&self.node()?.health()),
        })
    }

    /// Releases everything without waiting for the host's work, and shuts the node down.
    pub(crate) async fn shut_down(&self) {
        let Some(node) = lock(&self.node).take() else {
            return;
        };
        // Start draining first, so that no service starts more work.
        node.shutdown().now_or_never();
        self.operations.take_all().for_each(|it| it.cancel());
        self.streams.take_all().for_each(drop);
        self.leases.interrupt_all();
        // There is no caller to report to, and unreleased leases expire.
        node.shutdown().await.ok();
    }

    async fn connect(&self, id: Handle, options: Connect) -> Result<Value, Error> {
        let level = if options.debug == Some(true) {
            Level::DEBUG
        } else if options.quiet == Some(true) {
            Level::WARN
        } else {
            Level::INFO
        };
        logs::attach(self.events.clone(), level);
        let default = DEFAULT_STALL_LIMIT.max(options.ttl.map_or(Duration::ZERO, |ttl| 3 * ttl.0));
        let stall_limit = options.stall_limit.map_or(default, Duration::from);
        if stall_limit.is_zero() {
            return Err(Error::new(
                Kind::Invalid,
                "stall_limit must be greater than zero",
            ));
        }
        self.watchdog.set_stall_limit(stall_limit);
        if let Some(timeout) = options.drain_timeout {
            self.leases.set_drain_timeout(timeout.0);
        }
        let builder = match options.url.strip_prefix("memory:") {
            Some(name) => Node::builder(options.group).backend(memory::connect(name)),
            None => Node::builder(options.group).url(options.url),
        };
        let mut builder = configure!(
            builder, options,
            member, zone, weight, ttl, drain_timeout, wait_for_store;
            keep_history, drain_on_request
        );
        for (key, value) in options.metadata.unwrap_or_default() {
            builder = builder.metadata(key, value);
        }
        if options.credentials == Some(true) {
            let callbacks = self.callbacks.clone();
            builder = builder.credentials(move || {
                let login = callbacks
                    .clone()
                    .ask(id, "a password, or a user and a password");
                login.map_ok(|Login { user, password }| match user {
                    Some(user) => Credentials::new(user, password),
                    None => Credentials::password(password),
                })
            });
        }
        let node = builder.start().await?;
        let description = json!({"id": node.id().as_str(), "group": node.group().as_str()});
        *lock(&self.node) = Some(node);
        Ok(description)
    }

    fn cancel(self: Arc<Self>, id: Handle) {
        // On the node's thread, this can't race with the operation's completion.
        tokio::spawn(async move {
            if let Some(operation) = self.operations.remove(id) {
                operation.cancel();
            }
            if let Some(stream) = self.streams.remove(id) {
                stream.closed.cancel();
            }
            self.leases.finish(id, None);
        });
    }

    fn runner(&self, id: Handle, canceled: &CancellationToken) -> Result<Runner, Error> {
        Ok(Runner {
            id,
            node: self.node()?,
            leases: self.leases.clone(),
            callbacks: self.callbacks.clone(),
            canceled: canceled.clone(),
        })
    }

    fn node(&self) -> Result<Node, Error> {
        lock(&self.node).clone().ok_or_else(Error::closed)
    }
}
