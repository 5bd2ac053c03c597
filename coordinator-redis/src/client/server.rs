//! A client of one server, for any client library.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use coordinator_backend_kit::{Dial, Mutex, StoreError};
use tokio::time::Instant;

use super::library::{CallConnection, Connector};
use super::{Answers, Client, Listener, PubSubMode, PubSubModeReceiver, ServerKind, listener_task};
use crate::error::ConnectError;
use crate::reply::Value;
use crate::script::Script;

/// How long calls fail at once after a failed attempt to connect.
const FAIL_FAST_FOR: Duration = Duration::from_millis(50);

/// A client of one server, with one connection that all calls share.
pub(super) struct ServerClient<C: Connector> {
    connector: C,
    kind: ServerKind,
    shared: Mutex<Option<Arc<C::Connection>>>,
    /// When the last attempt to connect failed.
    failed_at: Mutex<Option<Instant>>,
    /// Held while connecting, so that there is one attempt at a time.
    dialling: tokio::sync::Mutex<Dial<C::Connection, ConnectError>>,
    /// Held while a script's text is sent. Otherwise, a thousand requests that begin at once would
    /// each send the whole text, and the server would parse each.
    load_lock: tokio::sync::Mutex<()>,
}

impl<C: Connector> ServerClient<C> {
    pub(super) fn new(connector: C, kind: ServerKind) -> Self {
        Self {
            connector,
            kind,
            shared: Mutex::default(),
            failed_at: Mutex::default(),
            dialling: tokio::sync::Mutex::default(),
            load_lock: tokio::sync::Mutex::default(),
        }
    }

    /// Makes a call on the shared connection. A connection that the call finds broken is dropped at
    /// once, so that it does not deliver stale requests later.
    async fn call<T, F>(&self, call: impl FnOnce(Arc<C::Connection>) -> F) -> Result<T, StoreError>
    where
        F: Future<Output = Result<T, StoreError>>,
    {
        let answer = call(self.connection().await?).await;
        self.shared.lock().take_if(|shared| shared.is_broken());
        answer
    }

    /// The shared connection, opened if necessary.
    async fn connection(&self) -> Result<Arc<C::Connection>, StoreError> {
        if let Some(ready) = self.ready()? {
            return Ok(ready);
        }
        let mut dialling = self.dialling.lock().await;
        if let Some(ready) = self.ready()? {
            return Ok(ready);
        }
        self.connect(&mut dialling)
            .await
            .map_err(StoreError::unavailable)
    }

    /// The shared connection, if it works. Fails if it is too early for another attempt to connect.
    fn ready(&self) -> Result<Option<Arc<C::Connection>>, StoreError> {
        let mut shared = self.shared.lock();
        shared.take_if(|shared| shared.is_broken());
        let is_recent = |at: Instant| at.elapsed() < FAIL_FAST_FOR;
        if shared.is_none() && self.failed_at.lock().is_some_and(is_recent) {
            return Err(StoreError::unavailable(
                "there is no connection to the server",
            ));
        }
        Ok(shared.clone())
    }

    async fn connect(
        &self,
        dialling: &mut Dial<C::Connection, ConnectError>,
    ) -> Result<Arc<C::Connection>, ConnectError> {
        let connect = || {
            let (connector, kind) = (self.connector.clone(), self.kind);
            async move { connector.connect(kind).await }
        };
        let connected = dialling.run(connect).await.map(Arc::new);
        match &connected {
            Ok(connection) => *self.shared.lock() = Some(connection.clone()),
            Err(_) => *self.failed_at.lock() = Some(Instant::now()),
        }
        connected
    }
}

#[async_trait]
impl<C: Connector> Client for ServerClient<C> {
    fn address(&self) -> String {
        self.connector.address()
    }

    async fn ensure_connected(&self) -> Result<(), ConnectError> {
        let mut dialling = self.dialling.lock().await;
        if matches!(self.ready(), Ok(Some(_))) {
            return Ok(());
        }
        self.connect(&mut dialling).await.map(drop)
    }

    async fn eval(
        &self,
        script: &'static Script,
        keys: Vec<Bytes>,
        args: Vec<Bytes>,
    ) -> Result<Value, StoreError> {
        let (keys, args) = (&keys, &args);
        loop {
            let known = self.call(|to| async move { to.eval(script.by_hash(keys, args)).await });
            if let Some(answer) = known.await? {
                return Ok(answer);
            }
            if let Ok(_loading) = self.load_lock.try_lock() {
                tracing::debug!(script = script.name(), "loaded into the server");
                let whole =
                    self.call(|to| async move { to.eval(script.by_text(keys, args)).await });
                let forgotten = || StoreError::unavailable("the server has forgotten the script");
                return whole.await?.ok_or_else(forgotten);
            }
            // Another request sends a text. Afterwards, the server may know the hash.
            drop(self.load_lock.lock().await);
        }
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
        listener_task::open(self.connector.clone(), mode).await
    }
}
