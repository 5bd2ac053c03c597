//! Helpers to create buses in a test schema, and to publish and receive on them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use coordinator_core::{
    Backend, Bytes, ClusterBus, Cursor, Feed, FeedEvent, Frame, Instance, MemberId, Start, Topic,
};
use coordinator_harness::{Proxy, Schema, fresh_schema};
use coordinator_postgres::{Cursors, PostgresBackend, PostgresConfig, Spill};
use tokio::time::{sleep, timeout};
use tokio_postgres::Client;

use crate::postgres::waits::LONG;
use coordinator_integration::postgres as fixture;

pub(super) const MODES: [Cursors; 2] = [Cursors::Watermark, Cursors::Counter];

/// A test schema and the configuration for connecting to it.
pub(super) struct Kit {
    pub(super) schema: Schema,
    pub(super) config: PostgresConfig,
}

impl Kit {
    /// Creates a kit on the shared server. Returns `None` if no server is available.
    pub(super) fn new(change: impl FnOnce(PostgresConfig) -> PostgresConfig) -> Option<Self> {
        Some(Self::at(fresh_schema()?, change))
    }

    /// Creates a kit for the given schema, which can be on a private server.
    pub(super) fn at(
        schema: Schema,
        change: impl FnOnce(PostgresConfig) -> PostgresConfig,
    ) -> Self {
        let config = change(PostgresConfig::new(schema.url()).schema(schema.name()));
        // The application name distinguishes this test's sessions from those of other tests.
        let config = config.application_name(schema.name());
        Self { schema, config }
    }

    /// Returns a proxy in front of the server, and a bus that connects through it.
    pub(super) async fn behind_proxy(&self) -> (Proxy, Arc<dyn ClusterBus>) {
        let proxy = Proxy::before(self.schema.url()).await.expect("cannot start the proxy");
        let mut far = self.config.clone();
        far.url = proxy.url(self.schema.url());
        let connected = PostgresBackend::connect(far).await;
        (proxy, bus_of(connected.expect("cannot connect through the proxy")))
    }

    pub(super) fn durable(cursors: Cursors) -> Option<Self> {
        Self::new(|config| config.spill(Spill::Always).cursors(cursors))
    }

    pub(super) async fn backend(&self) -> PostgresBackend {
        let connected = PostgresBackend::connect(self.config.clone()).await;
        connected.expect("cannot connect")
    }

    pub(super) async fn bus(&self) -> Arc<dyn ClusterBus> {
        bus_of(self.backend().await)
    }

    /// Opens a plain client, independent of the backend.
    pub(super) async fn client(&self) -> Client {
        fixture::client(self.schema.url()).await
    }

    /// Substitutes the schema's name into a statement.
    pub(super) fn sql(&self, statement: &str) -> String {
        statement.replace("{schema}", self.schema.name())
    }

    /// Terminates this schema's listener sessions, waits for them to exit, and returns how many
    /// there were.
    pub(super) async fn end_listeners(&self, client: &Client) -> usize {
        let ended = client
            .query(
                "select pid, pg_terminate_backend(pid) from pg_stat_activity where application_name = $1 \
                 and query ~ '[*]/ listen|select is_standby|select exists.*pg_current_snapshot'",
                &[&self.config.application_name],
            )
            .await;
        let ended = ended.expect("cannot terminate the listeners");
        let pids: Vec<i32> = ended.iter().map(|row| row.get(0)).collect();
        let listed = "select from pg_stat_activity where pid = any ($1)";
        let gone = async {
            while client.execute(listed, &[&pids]).await.expect("query failed") > 0 {
                sleep(Duration::from_millis(1)).await;
            }
        };
        timeout(LONG, gone).await.expect("the listeners did not exit");
        pids.len()
    }
}

pub(super) fn bus_of(backend: PostgresBackend) -> Arc<dyn ClusterBus> {
    Backend::from(backend).bus.expect("a server without a pooler has a bus")
}

/// A publisher that assigns sequence numbers to frames, as a node does.
pub(super) struct Publisher {
    pub(super) bus: Arc<dyn ClusterBus>,
    instance: Instance,
    next: BTreeMap<String, u64>,
}

impl Publisher {
    pub(super) fn new(bus: Arc<dyn ClusterBus>) -> Self {
        Self { bus, instance: Instance::from_random(rand::random()), next: BTreeMap::new() }
    }

    pub(super) fn frame(&mut self, topic: &str, payload: impl Into<Bytes>) -> Frame {
        let next = self.next.entry(topic.to_owned()).or_insert(1);
        let origin = MemberId::from("ann");
        let frame = Frame::new(Topic::named(topic), origin, self.instance, payload.into());
        let frame = frame.sequence(*next);
        *next += 1;
        frame
    }

    pub(super) async fn publish(&mut self, topic: &str, payload: impl Into<Bytes>) -> Frame {
        let frame = self.frame(topic, payload);
        let sent = self.bus.publish(std::slice::from_ref(&frame)).await;
        sent.expect("publish failed");
        frame
    }
}

/// A subscription with assertion helpers.
pub(super) struct Reader(pub(super) Box<dyn Feed>);

pub(super) async fn subscribe(bus: &Arc<dyn ClusterBus>, topic: &str, start: Start) -> Reader {
    let feed = bus.subscribe(&[Topic::named(topic)], start).await;
    Reader(feed.expect("subscribe failed"))
}

impl Reader {
    pub(super) async fn event(&mut self) -> FeedEvent {
        let event = timeout(LONG, self.0.next()).await;
        event.expect("timed out waiting for an event").expect("the subscription closed")
    }

    /// Returns the next event, which must be a frame.
    pub(super) async fn frame(&mut self) -> Frame {
        match self.event().await {
            FeedEvent::Frame { frame, .. } => frame,
            other => panic!("expected a frame, got {other:?}"),
        }
    }

    /// Returns the next frame and its cursor, skipping reconnect events.
    pub(super) async fn with_cursor(&mut self) -> (Frame, Cursor) {
        loop {
            match self.event().await {
                FeedEvent::Frame { frame, cursor } => return (frame, cursor.expect("a cursor")),
                FeedEvent::Disconnected | FeedEvent::Connected => {}
                other => panic!("expected a frame, got {other:?}"),
            }
        }
    }

    /// Asserts that no event arrives for `duration`.
    pub(super) async fn assert_silent(&mut self, duration: Duration) {
        let event = timeout(duration, self.0.next()).await;
        assert!(event.is_err(), "unexpected event: {event:?}");
    }
}

pub(super) fn text(frame: &Frame) -> String {
    String::from_utf8_lossy(&frame.payload).into_owned()
}
