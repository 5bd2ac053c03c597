//! A client that adds to a denial which right is missing, and how to grant it.

use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;

use super::{Answers, Client, Listener, PubSubMode, PubSubModeReceiver, ServerReply};
use crate::error::ConnectError;
use crate::reply::Value;
use crate::script::Script;
use crate::store_error::StoreError;

/// Wraps any client.
#[derive(Debug)]
pub(crate) struct AclHintClient {
    client: Arc<dyn Client>,
    hint: Arc<str>,
}

impl AclHintClient {
    /// `hint` is the command that grants all necessary rights.
    pub(crate) fn new(client: Arc<dyn Client>, hint: Arc<str>) -> Self {
        Self { client, hint }
    }

    fn add_hint(&self, error: StoreError) -> StoreError {
        error.with_acl_hint(None, &self.hint)
    }
}

#[async_trait]
impl Client for AclHintClient {
    fn address(&self) -> String {
        self.client.address()
    }

    async fn ensure_connected(&self) -> Result<(), ConnectError> {
        self.client.ensure_connected().await
    }

    async fn eval(
        &self,
        script: &'static Script,
        keys: Vec<Bytes>,
        args: Vec<Bytes>,
    ) -> Result<Value, StoreError> {
        let answer = self.client.eval(script, keys, args).await;
        answer.map_err(|error| self.add_hint(error))
    }

    async fn publish(
        &self,
        mode: PubSubMode,
        batch: Vec<(Bytes, Bytes)>,
    ) -> Vec<Result<(), StoreError>> {
        let sent = self.client.publish(mode, batch).await.into_iter();
        let sent = sent.map(|sent| sent.map_err(|error| self.add_hint(error)));
        sent.collect()
    }

    async fn pipeline(&self, commands: Vec<Vec<Bytes>>) -> Answers<Value> {
        let answers = self.client.pipeline(commands).await;
        let answers = answers.map_err(|error| self.add_hint(error))?.into_iter();
        let answers = answers.map(|answer| answer.map_err(|error| self.add_hint(error)));
        Ok(answers.collect())
    }

    async fn run_on_primaries(
        &self,
        commands: Vec<Vec<Bytes>>,
    ) -> Result<Vec<ServerReply>, StoreError> {
        let replies = self.client.run_on_primaries(commands).await;
        let mut replies = replies.map_err(|error| self.add_hint(error))?;
        for ServerReply { answers, .. } in &mut replies {
            let hinted = std::mem::take(answers).into_iter();
            answers.extend(hinted.map(|answer| answer.map_err(|error| self.add_hint(error))));
        }
        Ok(replies)
    }

    fn is_cluster(&self) -> bool {
        self.client.is_cluster()
    }

    async fn listen(self: Arc<Self>, mode: PubSubModeReceiver) -> Result<Listener, StoreError> {
        let opened = self.client.clone().listen(mode).await;
        let mut listener = opened.map_err(|error| self.add_hint(error))?;
        listener.control.acl_hint = Some(self.hint.clone());
        Ok(listener)
    }
}
