//! A fake server whose replies are scripted by the test.

use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use coordinator_backend_kit::StoreError;
use tokio::sync::mpsc;

use crate::client::listener_command::{ListenerCommand, command_queue};
use crate::client::{
    Client, EventSender, ListenEvent, Listener, PipelineResults, PubSubMode, PubSubModeReceiver,
    event_queue,
};
use crate::error::ConnectError;
use crate::reply::Value;
use crate::script::Script;
use crate::store_error::closed;

/// A client for the fake server. Published messages go to the most recently opened listener.
#[derive(Debug)]
pub(crate) struct FakeClient {
    connections: mpsc::UnboundedSender<FakeConnection>,
    last: std::sync::Mutex<Option<Arc<EventSender>>>,
}

/// The server side of a subscriber connection.
#[derive(Debug)]
pub(crate) struct FakeConnection {
    event_sender: Arc<EventSender>,
    commands: mpsc::UnboundedReceiver<ListenerCommand>,
}

impl FakeClient {
    pub(crate) fn new() -> (Arc<Self>, mpsc::UnboundedReceiver<FakeConnection>) {
        let (connections, opened) = mpsc::unbounded_channel();
        let last = std::sync::Mutex::default();
        (Arc::new(Self { connections, last }), opened)
    }
}

impl FakeConnection {
    pub(crate) fn send(&self, event: ListenEvent) {
        self.event_sender.send(event);
    }

    /// Returns the next command (`+channel` to subscribe, `-channel` to unsubscribe) and a closure
    /// that replies to it.
    pub(crate) async fn next_command(
        &mut self,
    ) -> (String, impl FnOnce(Result<(), StoreError>) + use<>) {
        let command = self.commands.recv().await.expect("the listener should be open");
        let sign = if command.subscribe { '+' } else { '-' };
        let text = format!("{sign}{}", String::from_utf8_lossy(&command.channel));
        (text, move |result| {
            command.reply.send(result).ok();
        })
    }

    /// Asserts that the next command is `wanted`, and replies to it.
    pub(crate) async fn respond(&mut self, wanted: &str, result: Result<(), StoreError>) {
        let (requested, reply) = self.next_command().await;
        assert_eq!(requested, wanted);
        reply(result);
    }
}

#[async_trait]
impl Client for FakeClient {
    fn address(&self) -> String {
        "fake".to_owned()
    }

    async fn ensure_connected(&self) -> Result<(), ConnectError> {
        Ok(())
    }

    async fn eval(
        &self,
        _: &'static Script,
        _: Vec<Bytes>,
        _: Vec<Bytes>,
    ) -> Result<Value, StoreError> {
        Err(closed())
    }

    async fn publish(
        &self,
        _: PubSubMode,
        batch: Vec<(Bytes, Bytes)>,
    ) -> Vec<Result<(), StoreError>> {
        let last = self.last.lock().unwrap();
        let sent = batch.into_iter().map(|(channel, payload)| {
            if let Some(event_sender) = &*last {
                event_sender.send(ListenEvent::Message { channel, payload });
            }
            Ok(())
        });
        sent.collect()
    }

    async fn pipeline(&self, _: Vec<Vec<Bytes>>) -> PipelineResults<Value> {
        Err(closed())
    }

    async fn listen(self: Arc<Self>, _: PubSubModeReceiver) -> Result<Listener, StoreError> {
        let (event_sender, events) = event_queue(1_000_000);
        let (control, commands) = command_queue();
        let event_sender = Arc::new(event_sender);
        *self.last.lock().unwrap() = Some(event_sender.clone());
        self.connections.send(FakeConnection { event_sender, commands }).ok();
        Ok(Listener { control, events })
    }
}
