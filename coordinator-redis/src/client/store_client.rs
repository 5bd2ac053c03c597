//! The client wrapper used by the rest of the crate. It unwraps script replies and adds ACL advice
//! to permission errors.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use coordinator_backend_kit::StoreError;

use super::{Client, Listener, PubSubMode, PubSubModeReceiver, ServerReply};
use crate::reply::{ScriptReply, Value};
use crate::script::{EvalCommand, Script};
use crate::store_error::with_acl_hint;

/// The smallest backward step of the server's clock that triggers a warning. Smaller steps are
/// handled silently.
const NOTABLE_CLOCK_STEP: Duration = Duration::from_secs(1);

/// Wraps a [`Client`] and mirrors its methods.
#[derive(Clone)]
pub(crate) struct StoreClient {
    client: Arc<dyn Client>,
    /// The `ACL SETUSER` command that grants the required permissions.
    pub(crate) acl_hint: Arc<str>,
    /// If set, every script is a dry run that is sent with this command.
    dry_run: Option<EvalCommand>,
}

impl StoreClient {
    pub(crate) fn new(client: Arc<dyn Client>, acl_hint: Arc<str>) -> Self {
        Self { client, acl_hint, dry_run: None }
    }

    /// Returns a client that skips the writes of scripts that read, and rejects all other scripts.
    pub(crate) fn read_only(&self, command: EvalCommand) -> Self {
        Self { dry_run: Some(command), ..self.clone() }
    }

    /// Wraps another client in the same way as this one.
    pub(crate) fn wrap(&self, client: Arc<dyn Client>) -> Self {
        Self { client, ..self.clone() }
    }

    pub(crate) fn address(&self) -> String {
        self.client.address()
    }

    pub(crate) fn note_ttl(&self, ttl: Duration) {
        self.client.note_ttl(ttl);
    }

    pub(crate) fn is_cluster(&self) -> bool {
        self.client.is_cluster()
    }

    pub(crate) fn cluster_primaries(&self) -> Vec<Self> {
        self.client.cluster_primaries().into_iter().map(|client| self.wrap(client)).collect()
    }

    pub(crate) async fn eval(
        &self,
        script: &'static Script,
        keys: Vec<Bytes>,
        args: Vec<Bytes>,
    ) -> Result<ScriptReply, StoreError> {
        let script = match self.dry_run {
            Some(command) => script
                .dry_run(command)
                .ok_or_else(|| StoreError::rejected("this connection is read-only"))?,
            None => script,
        };
        let value = self.with_hint(self.client.eval(script, keys, args).await)?;
        let reply = ScriptReply::parse(value)?;
        if reply.clock_step >= NOTABLE_CLOCK_STEP {
            tracing::warn!(
                host = self.address(),
                at_least = ?reply.clock_step,
                "the Redis server's clock stepped back; expiry times that were too far in \
                 the future have been capped at their TTL"
            );
        }
        Ok(reply)
    }

    pub(crate) async fn command(&self, words: Vec<Bytes>) -> Result<Value, StoreError> {
        self.with_hint(self.client.command(words).await)
    }

    pub(crate) async fn publish(
        &self,
        mode: PubSubMode,
        batch: Vec<(Bytes, Bytes)>,
    ) -> Vec<Result<(), StoreError>> {
        let results = self.client.publish(mode, batch).await;
        results.into_iter().map(|result| self.with_hint(result)).collect()
    }

    pub(crate) async fn run_on_primaries(
        &self,
        commands: Vec<Vec<Bytes>>,
    ) -> Result<Vec<ServerReply>, StoreError> {
        let mut replies = self.with_hint(self.client.run_on_primaries(commands).await)?;
        for ServerReply { results, .. } in &mut replies {
            *results = results.drain(..).map(|result| self.with_hint(result)).collect();
        }
        Ok(replies)
    }

    pub(crate) async fn listen(&self, mode: PubSubModeReceiver) -> Result<Listener, StoreError> {
        let mut listener = self.with_hint(self.client.clone().listen(mode).await)?;
        listener.control.acl_hint = Some(self.acl_hint.clone());
        Ok(listener)
    }

    fn with_hint<T>(&self, result: Result<T, StoreError>) -> Result<T, StoreError> {
        result.map_err(|error| with_acl_hint(error, None, &self.acl_hint))
    }
}

/// Prints only the address, because the client library's options contain the password.
impl fmt::Debug for StoreClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("StoreClient").field(&self.address()).finish()
    }
}
