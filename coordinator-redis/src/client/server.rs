//! A client of one server, for any client library.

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
use super::{Answers, Client, Listener, PubSubMode, PubSubModeReceiver, listener_task};
use crate::error::ConnectError;
use crate::reply::Value;
use crate::script::Script;

/// How long calls fail at once after a failed attempt to connect.
const FAIL_FAST_FOR: Duration = Duration::from_millis(50);
const SHUT_DOWN: &str = "the runtime that connected to Redis has shut down";

/// A client of one server, with one connection that all calls share.
pub(super) struct ServerClient<C: Connector>(Arc<Server<C>>);

/// The async locks are taken only on the backend's runtime. A caller's runtime may block or go
/// idle while it holds one, and renewals would wait for it.
struct Server<C: Connector> {
    dialer: Dialer<C>,
    shared: Mutex<Option<Arc<C::Connection>>>,
    /// When and why the last attempt to connect for a call failed.
    last_failure: Mutex<Option<(Instant, StoreError)>>,
    /// Held while connecting, so that there is one attempt at a time.
    dialling: tokio::sync::Mutex<Dial<C::Connection, ConnectError>>,
    /// Held while a script's text is sent. Otherwise, a thousand requests that begin at once would
    /// each send the whole text, and the server would parse each.
    load_lock: tokio::sync::Mutex<()>,
}

impl<C: Connector> ServerClient<C> {
    pub(super) fn new(dialer: Dialer<C>) -> Self {
        Self(Arc::new(Server {
            dialling: tokio::sync::Mutex::new(Dial::on(dialer.runtime().clone())),
            dialer,
            shared: Mutex::default(),
            last_failure: Mutex::default(),
            load_lock: tokio::sync::Mutex::default(),
        }))
    }

    /// Makes a call on the shared connection. A connection that the call finds broken is dropped at
    /// once, so that it does not deliver stale requests later.
    async fn call<T, F>(&self, call: impl FnOnce(Arc<C::Connection>) -> F) -> Result<T, StoreError>
    where
        F: Future<Output = Result<T, StoreError>>,
    {
        let answer = call(self.connection().await?).await;
        self.0.shared.lock().take_if(|shared| shared.is_broken());
        answer
    }

    /// The shared connection, opened if necessary.
    async fn connection(&self) -> Result<Arc<C::Connection>, StoreError> {
        if let Some(ready) = self.0.ready()? {
            return Ok(ready);
        }
        let server = self.0.clone();
        let reconnect = Box::pin(async move { server.reconnect().await });
        let connected = self.on_own_runtime(reconnect).await;
        connected.unwrap_or_else(|| Err(StoreError::unavailable(SHUT_DOWN)))
    }

    /// Runs a script that the server didn't know.
    async fn load(
        self,
        script: &'static Script,
        keys: Vec<Bytes>,
        args: Vec<Bytes>,
    ) -> Result<Value, StoreError> {
        let (keys, args) = (&keys, &args);
        loop {
            if let Ok(_loading) = self.0.load_lock.try_lock() {
                tracing::debug!(script = script.name(), "loaded into the server");
                let whole =
                    self.call(|to| async move { to.eval(script.by_text(keys, args)).await });
                let forgotten = || StoreError::unavailable("the server has forgotten the script");
                return whole.await?.ok_or_else(forgotten);
            }
            // Another request sends a text. Afterwards, the server may know the hash.
            drop(self.0.load_lock.lock().await);
            let known = self.call(|to| async move { to.eval(script.by_hash(keys, args)).await });
            if let Some(answer) = known.await? {
                return Ok(answer);
            }
        }
    }

    /// Runs `work` on the backend's runtime, or here if that has already shut down. Returns `None` if
    /// it shuts down midway. Dropping the call cancels the work.
    async fn on_own_runtime<T: Send + 'static>(&self, work: BoxFuture<'static, T>) -> Option<T> {
        let unstarted = Arc::new(Mutex::new(Some(work)));
        let (mut task, for_task) = (JoinSet::new(), unstarted.clone());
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
    /// The shared connection, if it works. Fails if it is too early for another attempt to connect.
    fn ready(&self) -> Result<Option<Arc<C::Connection>>, StoreError> {
        let mut shared = self.shared.lock();
        shared.take_if(|shared| shared.is_broken());
        if shared.is_none()
            && let Some((at, error)) = &*self.last_failure.lock()
            && at.elapsed() < FAIL_FAST_FOR
        {
            return Err(error.clone());
        }
        Ok(shared.clone())
    }

    async fn reconnect(&self) -> Result<Arc<C::Connection>, StoreError> {
        let mut dialling = self.dialling.lock().await;
        if let Some(ready) = self.ready()? {
            return Ok(ready);
        }
        self.connect(&mut dialling).await.map_err(|error| {
            let error = StoreError::unavailable(error);
            *self.last_failure.lock() = Some((Instant::now(), error.clone()));
            error
        })
    }

    async fn connect(
        &self,
        dialling: &mut Dial<C::Connection, ConnectError>,
    ) -> Result<Arc<C::Connection>, ConnectError> {
        let connect = || {
            let dialer = self.dialer.clone();
            async move { dialer.connect().await }
        };
        let connection = Arc::new(dialling.run(connect).await?);
        *self.shared.lock() = Some(connection.clone());
        Ok(connection)
    }
}

#[async_trait]
impl<C: Connector> Client for ServerClient<C> {
    fn address(&self) -> String {
        self.0.dialer.address()
    }

    /// Only tasks on the backend's runtime call this.
    async fn ensure_connected(&self) -> Result<(), ConnectError> {
        let mut dialling = self.0.dialling.lock().await;
        if matches!(self.0.ready(), Ok(Some(_))) {
            return Ok(());
        }
        self.0.connect(&mut dialling).await.map(drop)
    }

    async fn eval(
        &self,
        script: &'static Script,
        keys: Vec<Bytes>,
        args: Vec<Bytes>,
    ) -> Result<Value, StoreError> {
        let command = script.by_hash(&keys, &args);
        if let Some(answer) = self
            .call(|to| async move { to.eval(command).await })
            .await?
        {
            return Ok(answer);
        }
        let load = Box::pin(Self(self.0.clone()).load(script, keys, args));
        let answer = self.on_own_runtime(load).await;
        answer.unwrap_or_else(|| Err(StoreError::indeterminate(SHUT_DOWN)))
    }

    async fn publish(
        &self,
        mode: PubSubMode,
        batch: Vec<(Bytes, Bytes)>,
    ) -> Vec<Result<(), StoreError>> {
        let count = batch.len();
        let sent = self.call(|to| async move { to.publish(mode, batch).await });
        sent.await.unwrap_or_else(|error| vec![Err(error); count])
    }

    async fn pipeline(&self, commands: Vec<Vec<Bytes>>) -> Answers<Value> {
        self.call(|to| async move { to.pipeline(commands).await })
            .await
    }

    async fn listen(self: Arc<Self>, mode: PubSubModeReceiver) -> Result<Listener, StoreError> {
        let mode = *mode.borrow();
        listener_task::open(self.0.dialer.clone(), mode).await
    }
}
