//! A *service* is one period of serving a keyspace, from validation until all its work has stopped.

use std::collections::BTreeMap;
use std::sync::Arc;

use coordinator_backend_kit::__private::Precompiled;
use coordinator_backend_kit::Mutex;
use coordinator_core::__private::KeyspaceKind;
use coordinator_core::{AssignmentStore, BoxError, Document, Keyspace, Layout, check_ttl};

use super::ShardConfig;
use super::driver::Driver;
use super::served::{KeepAlive, ServeRequest, ServedKeyspace, ServiceState, ShardHandler, Stop};
use crate::bus::Bus;
use crate::errors::AcquireError;
use crate::members::Membership;
use crate::runtime::active_work::WorkKind;
use crate::runtime::context::Context;
use crate::runtime::portable::{portable, sleep};
use crate::runtime::watch;

/// Every keyspace this node has served. Each has a driver that runs until the node stops.
#[derive(Clone)]
pub(crate) struct Keyspaces {
    context: Arc<Context>,
    membership: Arc<Membership>,
    bus: Bus,
    handles: Arc<Mutex<BTreeMap<Keyspace, Arc<ServedKeyspace>>>>,
}

impl Keyspaces {
    pub(crate) fn new(context: &Arc<Context>, membership: &Arc<Membership>, bus: Bus) -> Self {
        Self {
            context: context.clone(),
            membership: membership.clone(),
            bus,
            handles: Arc::default(),
        }
    }

    fn served_keyspace(
        &self,
        keyspace: &Keyspace,
        store: Arc<dyn AssignmentStore>,
    ) -> Arc<ServedKeyspace> {
        let mut handles = self.handles.lock();
        if let Some(served) = handles.get(keyspace) {
            return served.clone();
        }
        let context = self.context.clone();
        let membership = self.membership.clone();
        let served = Arc::new(ServedKeyspace::new(
            context,
            membership,
            self.bus.clone(),
            store,
            keyspace.clone(),
        ));
        // The task exits when the node stops.
        drop(self.context.tasks.spawn(Driver::new(served.clone()).run()));
        handles.insert(keyspace.clone(), served.clone());
        served
    }
}

/// A handle to an active service. If it is dropped early, `on_drop` determines whether the work
/// drains or is canceled.
pub(crate) struct Service {
    served: Arc<ServedKeyspace>,
    state: watch::Receiver<ServiceState>,
    on_drop: Stop,
}

impl Service {
    /// Validates the configuration against the backend and the stored document, then starts
    /// serving. Retries through outages.
    pub(crate) fn begin(
        keyspaces: &Keyspaces,
        node: KeepAlive,
        config: ShardConfig,
        layout: Layout,
        handler: Arc<dyn ShardHandler>,
        on_drop: Stop,
    ) -> Precompiled<'_, Result<Self, AcquireError>> {
        Precompiled::new(async move {
            let name = config.name.as_str();
            let rejected = |error: String| AcquireError::rejected(name, error);
            config.check(layout).map_err(rejected)?;
            let store = check_parts(&keyspaces.context, name)?;
            let served = keyspaces.served_keyspace(&config.name, store);
            if !served.reserve() {
                return Err(rejected("this node already serves the keyspace".into()));
            }
            let service = Self { state: served.state.subscribe(), served, on_drop };
            service.check_document(&config, layout).await?;
            if service.served.bus.is_durable() && config.items.is_none() {
                service.watch_for_loss().await;
            }
            service.served.serve(ServeRequest { config: Arc::new(config), layout, handler, node });
            Ok(service)
        })
    }

    /// Checks that the configuration matches the stored document. On a mismatch, the error includes
    /// both the configured and the stored values (H11).
    async fn check_document(
        &self,
        config: &ShardConfig,
        layout: Layout,
    ) -> Result<(), AcquireError> {
        let context = &self.served.context;
        let mut backoff = context.retry_backoff();
        let mut random = context.fork_random();
        let name = config.name.as_str();
        let recovery = context.recoveries.starting(format!("assignment/{name}"));
        let rejected = |source: BoxError| AcquireError::rejected(name, source);
        loop {
            let load = context.load_document(&*self.served.store, &config.name, context.now());
            let stored = tokio::select! {
                biased;
                () = context.draining.cancelled() => {
                    return Err(AcquireError::ShuttingDown { name: name.to_owned() });
                }
                () = context.runtime_ended.cancelled() => return Err(self.runtime_ended()),
                stored = load => stored,
            };
            match stored {
                Ok(None) => {
                    return KeyspaceKind::of(name)
                        .check_new()
                        .map_err(|error| rejected(error.into()));
                }
                Ok(Some(stored)) => {
                    let document = Document::decode(stored.epoch, &stored.document)
                        .map_err(|error| rejected(error.into()))?;
                    return document
                        .agrees_with(layout, config.routing, config.items.is_some())
                        .map_err(|mismatch| rejected(mismatch.into()));
                }
                Err(error) if recovery.is_fatal(error.kind()) => {
                    return Err(rejected(error.into()));
                }
                Err(error) => {
                    tracing::debug!(keyspace = %config.name, error = %error, "failed to read the assignment");
                    recovery.failed(error.kind(), &error);
                    sleep(backoff.next(&mut random)).await;
                }
            }
        }
    }

    /// Records the store's state, so that a topic consumer can tell later whether its checkpoint was
    /// lost (U32). If the clock can't be read, the store identity still shows that.
    async fn watch_for_loss(&self) {
        let context = &self.served.context;
        let Some(store) = &context.backend.checkpoints else {
            return;
        };
        let read = context.response(context.now(), portable(store.store_time(&context.group)));
        let time = match context.draining.run_until_cancelled(read).await {
            Some(Ok(Ok(time))) => time,
            Some(Ok(Err(_)) | Err(_)) | None => None,
        };
        let mark = self.served.loss_mark(time);
        self.served.losses.lock().begin(mark);
    }

    /// Waits until the node or its runtime shuts down, or the stored keyspace no longer matches the
    /// configuration.
    pub(crate) async fn ended(&self) -> Result<(), AcquireError> {
        let context = &self.served.context;
        let name = self.served.keyspace.as_str();
        let mut state = self.state.clone();
        tokio::select! {
            biased;
            () = context.draining.cancelled() => Ok(()),
            () = context.stopping.cancelled() => Ok(()),
            () = context.runtime_ended.cancelled() => Err(self.runtime_ended()),
            state = state.wait_for(|state| state.mismatch.is_some()) => {
                match state.ok().and_then(|state| state.mismatch) {
                    Some(mismatch) => Err(AcquireError::rejected(name, mismatch)),
                    None => Ok(()),
                }
            }
        }
    }

    /// Drains all shards, and waits for their work to finish or the node to stop.
    pub(crate) fn finish(mut self) -> Precompiled<'static, Result<(), AcquireError>> {
        Precompiled::new(async move {
            let context = self.served.context.clone();
            if !context.draining.is_cancelled() {
                self.served.stop(Stop::Drain);
            }
            self.on_drop = Stop::Drain;
            let mut state = self.state.clone();
            tokio::select! {
                biased;
                _ = state.wait_for(|state| !state.serving && !state.busy) => Ok(()),
                () = context.stopping.cancelled() => Ok(()),
                () = context.runtime_ended.cancelled() => Err(self.runtime_ended()),
            }
        })
    }

    fn runtime_ended(&self) -> AcquireError {
        AcquireError::RuntimeEnded { name: self.served.keyspace.to_string() }
    }
}

impl Drop for Service {
    fn drop(&mut self) {
        self.served.stop(self.on_drop);
        self.served.unreserve();
    }
}

impl std::fmt::Debug for Service {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Service").field("keyspace", &self.served.keyspace).finish_non_exhaustive()
    }
}

/// Checks that the backend provides everything needed for sharding.
fn check_parts(context: &Context, name: &str) -> Result<Arc<dyn AssignmentStore>, AcquireError> {
    context.check_accepts(WorkKind::Ownership, name)?;
    // The planner's lease uses the node's TTL, but the lock store may have a lower limit than the
    // membership store.
    let planner_ttl = check_ttl(context.timing.ttl(), context.lease_ttl_limit());
    let backend = &context.backend;
    let missing = match (&backend.assignments, &backend.members, &backend.locks) {
        (Some(assignments), Some(_), Some(_)) => {
            planner_ttl.map_err(|error| AcquireError::rejected(name, error))?;
            return Ok(assignments.clone());
        }
        (None, _, _) => "assignments",
        (_, None, _) => "members",
        // Electing the planner requires a lease.
        (_, _, None) => "locks",
    };
    Err(AcquireError::missing_part(name, missing))
}
