//! The single-server client, generic over the client library.
//!
//! Connecting and script loading always run on the backend's runtime, regardless of the caller's.

use std::collections::BTreeMap;
use std::panic::resume_unwind;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use coordinator_backend_kit::{Dial, Mutex, StoreError};
use futures_util::future::BoxFuture;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::dialer::Dialer;
use super::library::{CallConnection, Connector};
use super::link::Link;
use super::{Client, Listener, PipelineResults, PubSubMode, PubSubModeReceiver, listener_task};
use crate::error::ConnectError;
use crate::reply::Value;
use crate::script::Script;

/// How long calls fail fast after a failed connection attempt.
const FAIL_FAST_FOR: Duration = Duration::from_millis(50);
/// A request of more than this many bytes may take long to send on a working connection.
const MAX_QUICK_BYTES: usize = 64 * 1024;
const SILENT: &str = "the connection stopped responding and was closed";
const SHUT_DOWN: &str = "the runtime that connected to Redis has shut down";

type SharedLink<C> = Arc<Link<<C as Connector>::Connection>>;

/// How long a request may take on a working connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Transfer {
    /// The request fails when its connection is found to be silent.
    Quick,
    /// A large payload looks like silence while it is in transit, so only its timeout applies.
    Bulk,
}

impl Transfer {
    fn of(words: impl IntoIterator<Item: AsRef<[u8]>>) -> Self {
        let bytes: usize = words.into_iter().map(|word| word.as_ref().len()).sum();
        if bytes > MAX_QUICK_BYTES { Self::Bulk } else { Self::Quick }
    }
}

/// A client that multiplexes all calls over one connection.
pub(super) struct ServerClient<C: Connector>(Arc<Server<C>>);

/// The async locks are only taken on the backend's runtime. A caller's runtime could block or go
/// idle while holding a lock, which would stall renewals.
struct Server<C: Connector> {
    dialer: Dialer<C>,
    shared: Mutex<Option<SharedLink<C>>>,
    /// The tasks that check a silent connection, and the one that waits for the backend to close.
    checks: Mutex<JoinSet<()>>,
    /// Time and error of the last failed reconnect.
    last_failure: Mutex<Option<(Instant, StoreError)>>,
    /// Serializes connection attempts.
    dialing: tokio::sync::Mutex<Dial<C::Connection, ConnectError>>,
    /// When each script's last load ended. The lock is held while loading. Otherwise, every request
    /// in a burst would send the full source for the server to parse.
    loads: tokio::sync::Mutex<BTreeMap<&'static str, Instant>>,
}

impl<C: Connector> ServerClient<C> {
    pub(super) fn new(dialer: Dialer<C>) -> Self {
        let server = Arc::new(Server {
            dialing: tokio::sync::Mutex::new(Dial::on(dialer.runtime().clone())),
            dialer,
            shared: Mutex::default(),
            checks: Mutex::default(),
            last_failure: Mutex::default(),
            loads: tokio::sync::Mutex::default(),
        });
        let weak = Arc::downgrade(&server);
        let disconnect = server.dialer.closer().on_close(async move {
            if let Some(server) = weak.upgrade() {
                *server.shared.lock() = None;
            }
        });
        server.checks.lock().spawn_on(disconnect, server.dialer.runtime());
        Self(server)
    }

    /// Runs `call` on the shared connection. A broken connection is dropped immediately, so that it
    /// can't deliver stale requests later.
    async fn call<T, F>(
        &self,
        transfer: Transfer,
        call: impl FnOnce(Arc<C::Connection>) -> F,
    ) -> Result<T, StoreError>
    where
        F: Future<Output = Result<T, StoreError>>,
    {
        let link = self.connection().await?;
        let sent_at = Instant::now();
        let reply = tokio::select! {
            biased;
            reply = call(link.connection.clone()) => reply,
            () = link.watch(sent_at, || self.check(&link)), if transfer == Transfer::Quick => {
                return Err(StoreError::indeterminate(SILENT));
            }
        };
        link.record_response(sent_at);
        self.0.shared.lock().take_if(|shared| shared.is_broken());
        reply
    }

    /// Checks a silent link in the background, and replaces it if a new one works (T8).
    fn check(&self, link: &SharedLink<C>) {
        let server = Arc::downgrade(&self.0);
        let dialer = self.0.dialer.clone();
        let link = link.clone();
        let check = async move {
            let replacement = link.check(&dialer).await;
            if let Some(server) = server.upgrade()
                && (replacement.is_some() || link.is_broken())
            {
                server.replace(&link, replacement);
            }
        };
        let mut checks = self.0.checks.lock();
        // Reap the finished checks.
        while checks.try_join_next().is_some() {}
        checks.spawn_on(check, self.0.dialer.runtime());
    }

    /// Returns the shared connection, opening it if necessary.
    async fn connection(&self) -> Result<SharedLink<C>, StoreError> {
        if let Some(link) = self.0.usable_link()? {
            return Ok(link);
        }
        let server = self.0.clone();
        let reconnect = Box::pin(async move { server.reconnect().await });
        self.on_own_runtime(reconnect)
            .await
            .unwrap_or_else(|| Err(StoreError::unavailable(SHUT_DOWN)))
    }

    /// Loads and runs a script after the request sent at `sent_at` failed with `NOSCRIPT`.
    async fn load(
        self,
        script: &'static Script,
        keys: Vec<Bytes>,
        args: Vec<Bytes>,
        sent_at: Instant,
    ) -> Result<Value, StoreError> {
        let transfer = Transfer::of(&args);
        let eval = |command| self.call(transfer, |conn| async move { conn.eval(command).await });
        let mut loads = self.0.loads.lock().await;
        let was_loaded = loads.get(script.name()).is_some_and(|loaded_at| *loaded_at > sent_at);
        let reply = if was_loaded {
            // Another request has loaded the script since then, unless that request failed.
            drop(loads);
            match eval(script.by_hash(&keys, &args)).await {
                Ok(None) => eval(script.by_source(&keys, &args)).await,
                reply => reply,
            }
        } else {
            tracing::debug!(script = script.name(), "loading script");
            let reply = eval(script.by_source(&keys, &args)).await;
            loads.insert(script.name(), Instant::now());
            reply
        };
        reply?.ok_or_else(|| StoreError::unavailable("EVAL unexpectedly returned NOSCRIPT"))
    }

    /// Runs `work` on the backend's runtime, or inline if that runtime has already shut down.
    /// Returns `None` if the runtime shuts down midway. Dropping the future cancels the work.
    async fn on_own_runtime<T: Send + 'static>(&self, work: BoxFuture<'static, T>) -> Option<T> {
        let unstarted = Arc::new(Mutex::new(Some(work)));
        let mut task = JoinSet::new();
        let for_task = unstarted.clone();
        let run = async move {
            let work = for_task.lock().take()?;
            Some(work.await)
        };
        task.spawn_on(run, self.0.dialer.runtime());
        match task.join_next().await? {
            Ok(output) => output,
            Err(error) if error.is_panic() => resume_unwind(error.into_panic()),
            Err(_) => {
                let work = unstarted.lock().take()?;
                Some(work.await)
            }
        }
    }
}

impl<C: Connector> Server<C> {
    /// Returns the shared connection if it is usable, or the last error if it is too soon to
    /// reconnect.
    fn usable_link(&self) -> Result<Option<SharedLink<C>>, StoreError> {
        let mut shared = self.shared.lock();
        shared.take_if(|shared| shared.is_broken());
        if shared.is_none()
            && let Some((failed_at, error)) = &*self.last_failure.lock()
            && failed_at.elapsed() < FAIL_FAST_FOR
        {
            return Err(error.clone());
        }
        Ok(shared.clone())
    }

    /// Stops using a link, and fails its requests so that they are retried.
    fn replace(&self, old: &SharedLink<C>, new: Option<SharedLink<C>>) {
        if new.is_some() {
            let host = self.dialer.address();
            tracing::warn!(host, "a connection to Redis stopped responding; replaced it");
            self.dialer.report_silence();
        }
        let mut shared = self.shared.lock();
        if shared.as_ref().is_none_or(|link| Arc::ptr_eq(link, old)) {
            *shared = self.unless_closed(new);
        }
        old.retire();
    }

    async fn reconnect(&self) -> Result<SharedLink<C>, StoreError> {
        let mut dialing = self.dialing.lock().await;
        if let Some(link) = self.usable_link()? {
            return Ok(link);
        }
        self.connect(&mut dialing).await.map_err(|error| {
            let error = StoreError::unavailable(error);
            *self.last_failure.lock() = Some((Instant::now(), error.clone()));
            error
        })
    }

    async fn connect(
        &self,
        dialing: &mut Dial<C::Connection, ConnectError>,
    ) -> Result<SharedLink<C>, ConnectError> {
        let connect = || {
            let dialer = self.dialer.clone();
            async move { dialer.connect().await }
        };
        let connection = Link::new(dialing.run(connect).await?);
        let mut shared = self.shared.lock();
        *shared = self.unless_closed(Some(connection.clone()));
        Ok(connection)
    }

    /// A closed backend keeps no connection between requests.
    fn unless_closed(&self, link: Option<SharedLink<C>>) -> Option<SharedLink<C>> {
        let link = link?;
        if self.dialer.closer().is_closed() { None } else { Some(link) }
    }
}

#[async_trait]
impl<C: Connector> Client for ServerClient<C> {
    fn address(&self) -> String {
        self.0.dialer.address()
    }

    /// Must only be called from the backend's runtime.
    async fn ensure_connected(&self) -> Result<(), ConnectError> {
        let mut dialing = self.0.dialing.lock().await;
        if matches!(self.0.usable_link(), Ok(Some(_))) {
            return Ok(());
        }
        self.0.connect(&mut dialing).await.map(drop)
    }

    async fn eval(
        &self,
        script: &'static Script,
        keys: Vec<Bytes>,
        args: Vec<Bytes>,
    ) -> Result<Value, StoreError> {
        let command = script.by_hash(&keys, &args);
        let sent_at = Instant::now();
        if let Some(reply) =
            self.call(Transfer::of(&args), |conn| async move { conn.eval(command).await }).await?
        {
            return Ok(reply);
        }
        let load = Box::pin(Self(self.0.clone()).load(script, keys, args, sent_at));
        self.on_own_runtime(load).await.unwrap_or_else(|| Err(StoreError::indeterminate(SHUT_DOWN)))
    }

    async fn publish(
        &self,
        mode: PubSubMode,
        batch: Vec<(Bytes, Bytes)>,
    ) -> Vec<Result<(), StoreError>> {
        let count = batch.len();
        let transfer = Transfer::of(batch.iter().map(|(_, payload)| payload));
        self.call(transfer, |conn| async move { conn.publish(mode, batch).await })
            .await
            .unwrap_or_else(|error| vec![Err(error); count])
    }

    async fn pipeline(&self, commands: Vec<Vec<Bytes>>) -> PipelineResults<Value> {
        // `GET` is only used to fetch large payloads.
        let is_fetch = |words: &Vec<Bytes>| words.first().is_some_and(|name| name == "GET");
        let transfer = if commands.iter().any(is_fetch) {
            Transfer::Bulk
        } else {
            Transfer::of(commands.iter().flatten())
        };
        self.call(transfer, |conn| async move { conn.pipeline(commands).await }).await
    }

    async fn listen(self: Arc<Self>, mode: PubSubModeReceiver) -> Result<Listener, StoreError> {
        let mode = *mode.borrow();
        listener_task::open(self.0.dialer.clone(), mode).await
    }
}
