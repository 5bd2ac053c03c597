//! The publishing session, shared by all publishers on a backend. Messages published during a round
//! trip are batched into the next one. A node already batches its own queue, but vote-based elections,
//! heartbeats and other nodes publish concurrently and shouldn't each cost a round trip.
//!
//! There is no sender task. Whichever publisher finds the session idle sends everything that is
//! queued, so a lone message goes out immediately, without a task switch.

mod notify_throttle;
mod rows;

use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use coordinator_backend_kit::{Dial, Mutex};
use coordinator_core::Frame;
use futures_util::future::BoxFuture;
use tokio::runtime::Handle;
use tokio::sync::{Mutex as AsyncMutex, OwnedMutexGuard, Semaphore, SemaphorePermit, oneshot};
use tokio::time::{Instant, sleep_until, timeout, timeout_at};
use tokio_postgres::{Row, Statement};
use uuid::Uuid;

use crate::config::Cursors;
use crate::connections::{Connections, options_without_idle_limit};
use crate::error::ConnectError;
use crate::packet::{Charset, Packer, Reference};
use crate::query::{Param, column};
use crate::server_info;
use crate::session::{SILENT, Session, Target};
use crate::store_error::StoreError;
use notify_throttle::{NotifyThrottle, NotifyTime};
pub(super) use rows::{FLUSHES, NewLogRow, topic_id};

/// The maximum number of queued bytes (U8). Beyond this, publishers wait until there is room or
/// they are canceled.
const MAX_WAITING_BYTES: usize = 16 * 1024 * 1024;
/// The response timeout, extended by one second per `MIN_BYTES_PER_SECOND` of payload. Publishers
/// normally time out sooner and retry.
const SEND_TIMEOUT: Duration = Duration::from_secs(10);
const MIN_BYTES_PER_SECOND: usize = 4 * 1024 * 1024;
/// Caps the grace period of an abandoned round trip (see [`InFlight`]) because an outage can
/// inflate the measured connect time.
const MAX_GRACE: Duration = Duration::from_secs(2);

/// Sends several notifications. The result rows are filtered out to save bandwidth.
const NOTIFY: &str = "select 1 from unnest($2::text[]) as packet \
    where pg_catalog.pg_notify($1, packet) is null";

/// The fast path for a single message. Avoiding the array saves about 10% of the round trip.
const NOTIFY_ONE: &str = "select pg_catalog.pg_notify($1, $2)";

const STORE_PAYLOAD: &str = "insert into {schema}.spill (payload) values ($1) returning id";

/// Turns on synchronous commit because acknowledged messages must survive a server crash (U9).
const SETUP: &str = "select pg_catalog.current_setting('server_encoding'), \
    case pg_catalog.current_setting('synchronous_commit') when 'off' \
    then pg_catalog.set_config('synchronous_commit', 'local', false) end";

/// How a frame is sent: whole in a packet, split into fragments, or as a reference to a stored
/// payload.
#[derive(Debug, Clone, Copy)]
pub(super) enum Encoding {
    Whole,
    Fragments,
    Reference(Reference),
}

/// A send request and its reply channel.
#[derive(Debug)]
struct Job {
    content: JobContent,
    response: ResponseSender,
}

type ResponseSender = oneshot::Sender<Result<(), StoreError>>;

#[derive(Debug)]
pub(super) enum JobContent {
    Frames(Vec<(Frame, Encoding)>),
    /// Stores rows in the log and schedules a notification for their readers (U13).
    Rows(Vec<NewLogRow>),
    /// Notifies readers about rows that other transactions stored on these topics. In counter mode,
    /// the rows are numbered first.
    Notifications(BTreeSet<Uuid>),
}

/// Everything sent in one round trip.
#[derive(Debug, Default)]
struct PublishBatch {
    packets: Vec<String>,
    rows: Vec<NewLogRow>,
    /// The topics whose readers are notified.
    notify_topics: BTreeSet<Uuid>,
}

/// Sends frames and rows over one session.
#[derive(Debug)]
pub(super) struct Publisher {
    connections: Arc<Connections>,
    connection: AsyncMutex<ConnectionSlot>,
    queue: Mutex<Vec<Job>>,
    /// Held during a round trip, so that batches are sent in order (U2).
    turn: Arc<AsyncMutex<()>>,
    room: Semaphore,
    throttle: NotifyThrottle,
}

/// The current connection and any pending attempt to replace it.
#[derive(Debug, Default)]
struct ConnectionSlot {
    current: Option<Arc<Connection>>,
    dialing: Dial<Connection, StoreError>,
}

impl Publisher {
    pub(super) fn new(connections: Arc<Connections>) -> Arc<Self> {
        let publisher = Arc::new(Self {
            connections,
            connection: AsyncMutex::default(),
            queue: Mutex::default(),
            turn: Arc::default(),
            room: Semaphore::new(MAX_WAITING_BYTES),
            throttle: NotifyThrottle::default(),
        });
        let weak = Arc::downgrade(&publisher);
        tokio::spawn(publisher.connections.target.closer.on_close(async move {
            if let Some(publisher) = weak.upgrade() {
                *publisher.connection.lock().await = ConnectionSlot::default();
            }
        }));
        publisher
    }

    /// Returns the server's character set, connecting first if necessary.
    pub(super) async fn charset(&self) -> Result<Charset, StoreError> {
        Ok(self.connection().await?.charset)
    }

    /// Reserves room in the queue (U8).
    pub(super) async fn room(&self, bytes: usize) -> Result<SemaphorePermit<'_>, StoreError> {
        let bytes = u32::try_from(bytes.min(MAX_WAITING_BYTES)).unwrap_or(u32::MAX);
        self.room.acquire_many(bytes).await.map_err(StoreError::unavailable)
    }

    /// Stores a large payload, and returns its row ID (U7).
    pub(super) async fn store_payload(&self, payload: &[u8]) -> Result<i64, StoreError> {
        let connection = self.connection().await?;
        let stored = async { connection.query(&connection.store_payload, &[&payload]).await };
        let rows = connection.unless_silent(stored).await?;
        let row = rows.first().ok_or_else(|| StoreError::unreadable("no rows"))?;
        Ok(row.get(0))
    }

    /// Runs a query that has one `bytea` parameter. As with a batch, the session is closed if the caller
    /// gives up on it, so that a retry doesn't wait for the same hung session.
    pub(super) async fn read(&self, query: String, key: Vec<u8>) -> Result<Vec<Row>, StoreError> {
        let connection = self.connection().await?;
        let (sender, response) = oneshot::channel();
        let in_flight = InFlight {
            connection: connection.clone(),
            started: Instant::now(),
            round_trip: Some(Box::pin(async move {
                let rows = async { connection.session.query(&query, &[&key.as_slice()]).await };
                drop(sender.send(connection.unless_silent(rows).await));
            })),
        };
        in_flight.complete().await;
        response.await.map_err(StoreError::unavailable)?
    }

    /// Queues `content` and waits until it is sent. Dropping the future discards unsent content,
    /// which would be stale by the next flush (E16).
    pub(super) async fn submit(self: &Arc<Self>, content: JobContent) -> Result<(), StoreError> {
        let (sender, mut response) = oneshot::channel();
        self.queue.lock().push(Job { content, response: sender });
        let response = tokio::select! {
            biased;
            response = &mut response => response,
            turn = self.turn.clone().lock_owned() => {
                // The previous batch may have already included this job.
                if response.is_empty() {
                    self.flush(turn).await;
                }
                response.await
            }
        };
        response
            .map_err(|_| StoreError::indeterminate("the task sending this batch was canceled"))?
    }

    /// Notifies the readers of `topics` and of any deferred topics. Failure is harmless because
    /// readers also poll.
    pub(super) async fn notify_readers(self: &Arc<Self>, topics: BTreeSet<Uuid>) {
        if let Err(error) = self.submit(JobContent::Notifications(topics)).await {
            tracing::debug!(%error, "cannot notify subscribers about stored messages");
        }
    }

    /// Sends all queued jobs in one round trip.
    async fn flush(self: &Arc<Self>, turn: OwnedMutexGuard<()>) {
        let connection = self.connection().await;
        let jobs = std::mem::take(&mut *self.queue.lock());
        let connection = match connection {
            Ok(connection) => connection,
            Err(error) => {
                return respond_to_all(jobs.into_iter().map(|job| job.response), &Err(error));
            }
        };
        let (mut batch, responses) = pack_jobs(connection.charset, jobs);
        if batch.packets.is_empty() {
            batch.notify_topics = self.topics_to_notify(batch.notify_topics);
        }
        let in_flight = InFlight {
            connection: connection.clone(),
            started: Instant::now(),
            round_trip: Some(Box::pin(async move {
                respond_to_all(responses, &connection.send(&batch).await);
                drop(turn);
            })),
        };
        in_flight.complete().await;
    }

    /// Returns the topics to notify now. Notifications for the other topics are sent later by a
    /// background task.
    fn topics_to_notify(self: &Arc<Self>, topics: BTreeSet<Uuid>) -> BTreeSet<Uuid> {
        let received = self.connections.notifier.log_notifications();
        match self.throttle.schedule(Instant::now(), received, topics) {
            NotifyTime::Now(topics) => topics,
            NotifyTime::At(at) => {
                let publisher = Arc::downgrade(self);
                self.connections.runtime.spawn(async move {
                    sleep_until(at).await;
                    if let Some(publisher) = publisher.upgrade() {
                        publisher.throttle.timer_fired();
                        publisher.notify_readers(BTreeSet::new()).await;
                    }
                });
                BTreeSet::new()
            }
        }
    }

    /// Returns the open connection, or opens one.
    async fn connection(&self) -> Result<Arc<Connection>, StoreError> {
        let ConnectionSlot { current, dialing } = &mut *self.connection.lock().await;
        current.take_if(|connection| connection.session.is_ended());
        if let Some(connection) = current {
            return Ok(connection.clone());
        }
        let dial = || {
            let connections = self.connections.clone();
            async move { Connection::dial(&connections).await }
        };
        let mut connection = dialing.run(dial).await?;
        if connection.session.is_ended() {
            // This connection came from an earlier caller's attempt and has since closed.
            connection = dialing.run(dial).await?;
        }
        let connection = Arc::new(connection);
        if !self.connections.target.closer.is_closed() {
            *current = Some(connection.clone());
        }
        Ok(connection)
    }
}

/// Packs the jobs whose callers are still waiting.
fn pack_jobs(charset: Charset, jobs: Vec<Job>) -> (PublishBatch, Vec<ResponseSender>) {
    let mut packer = Packer::new(charset);
    let mut batch = PublishBatch::default();
    let mut responses = Vec::with_capacity(jobs.len());
    for Job { content, response } in jobs {
        if response.is_closed() {
            continue;
        }
        responses.push(response);
        match content {
            JobContent::Frames(frames) => {
                for (frame, encoding) in &frames {
                    match encoding {
                        Encoding::Whole => packer.whole(frame),
                        Encoding::Fragments => packer.fragments(frame),
                        Encoding::Reference(reference) => packer.reference(frame, *reference),
                    }
                }
            }
            JobContent::Rows(rows) => {
                batch.notify_topics.extend(rows.iter().map(|row| row.topic));
                batch.rows.extend(rows);
            }
            JobContent::Notifications(topics) => batch.notify_topics.extend(topics),
        }
    }
    batch.packets = packer.take();
    (batch, responses)
}

fn respond_to_all(
    responses: impl IntoIterator<Item = ResponseSender>,
    response: &Result<(), StoreError>,
) {
    for sender in responses {
        // This only fails if the caller was canceled.
        drop(sender.send(response.clone()));
    }
}

/// A round trip that keeps running for a grace period if its caller is canceled.
///
/// A hung session must be closed, or it would block the next round trip. However, the caller may
/// have spent most of its timeout connecting, and closing the session right away could cause an
/// endless reconnect loop. The round trip is therefore allowed to run for as long as a reconnect
/// would take.
struct InFlight {
    connection: Arc<Connection>,
    started: Instant,
    /// `None` once the round trip has completed.
    round_trip: Option<BoxFuture<'static, ()>>,
}

impl InFlight {
    async fn complete(mut self) {
        if let Some(round_trip) = &mut self.round_trip {
            round_trip.await;
        }
        self.round_trip = None;
    }
}

impl Drop for InFlight {
    fn drop(&mut self) {
        let Some(mut round_trip) = self.round_trip.take() else {
            return;
        };
        let connection = self.connection.clone();
        let deadline = self.started + connection.dial_time.min(MAX_GRACE);
        self.connection.runtime.spawn(async move {
            // Poll by reference, so that the round trip holds its lock until the session is closed.
            if timeout_at(deadline, &mut round_trip).await.is_err() {
                connection.close();
            }
        });
    }
}

/// A prepared statement or plain SQL text. Statements aren't prepared behind a pooler, because each
/// execution may use a different server connection.
#[derive(Debug)]
enum Sql {
    Prepared(Statement),
    Text(String),
}

/// The publishing connection. See `rows.rs` for the methods that write to the log.
#[derive(Debug)]
struct Connection {
    session: Session,
    target: Target,
    runtime: Handle,
    /// How long it took to open and prepare the session.
    dial_time: Duration,
    channel: String,
    charset: Charset,
    /// Whether rows are numbered after they are stored (U12).
    uses_counter: bool,
    notify: Sql,
    notify_one: Sql,
    insert: Sql,
    insert_one: Sql,
    number: Sql,
    store_payload: Sql,
}

impl Connection {
    async fn dial(connections: &Connections) -> Result<Self, StoreError> {
        let started = Instant::now();
        // Poolers reject our startup options.
        let options = connections
            .listener()
            .is_some()
            .then(|| options_without_idle_limit(&connections.config));
        let session = connections.target.dial(options).await.map_err(StoreError::unavailable)?;
        let limit = connections.config.connect_timeout;
        timeout(limit, Self::prepare(session, connections, started))
            .await
            .map_err(|_| {
                StoreError::unavailable(format!("connection setup timed out after {limit:?}"))
            })?
            .map_err(StoreError::unavailable)
    }

    async fn prepare(
        session: Session,
        connections: &Connections,
        started: Instant,
    ) -> Result<Self, ConnectError> {
        server_info::handshake(&session, &connections.target).await?;
        let failed = |error| ConnectError::failed("set up the publishing connection", error);
        let client = session.client();
        let is_pooled = !session.is_dedicated();
        let (charset, insert) = if is_pooled {
            // The charset is irrelevant because no packets are sent through a pooler. Skip `SETUP`,
            // whose setting would leak to other clients.
            (Charset::Ascii, format!("{} where {FLUSHES} and {}", rows::INSERT, rows::WARNS))
        } else {
            let rows = client.query_typed(SETUP, &[]).await.map_err(failed)?;
            let encoding = rows.first().map_or("", |row| row.get(0));
            (Charset::of(encoding), rows::INSERT.to_owned())
        };

        let prepare = async |statement: &str| {
            let text = connections.sql(statement);
            if is_pooled {
                return Ok(Sql::Text(text));
            }
            client.prepare(&session.tag(&text)).await.map(Sql::Prepared)
        };
        Ok(Self {
            charset,
            uses_counter: connections.config.cursors == Cursors::Counter,
            channel: connections.schema.channel(),
            notify: prepare(NOTIFY).await.map_err(failed)?,
            notify_one: prepare(NOTIFY_ONE).await.map_err(failed)?,
            insert: prepare(&insert).await.map_err(failed)?,
            insert_one: prepare(rows::INSERT_ONE).await.map_err(failed)?,
            number: prepare(rows::NUMBER).await.map_err(failed)?,
            store_payload: prepare(STORE_PAYLOAD).await.map_err(failed)?,
            dial_time: started.elapsed(),
            target: connections.target.clone(),
            runtime: connections.runtime.clone(),
            session,
        })
    }

    fn close(&self) {
        // Mark the session as ended now, or the next sender could use it before the driver notices
        // the closed socket.
        self.session.abandon("the server stopped responding");
        self.session.close();
    }

    /// Sends a batch, closing the session on timeout. A job has either packets or rows, so this
    /// usually takes one round trip.
    async fn send(&self, batch: &PublishBatch) -> Result<(), StoreError> {
        let bytes: usize = batch.rows.iter().map(|row| row.payload.len()).sum();
        let upload_seconds = u64::try_from(bytes / MIN_BYTES_PER_SECOND).unwrap_or(u64::MAX);
        let limit = SEND_TIMEOUT + Duration::from_secs(upload_seconds);
        let round_trip = pin!(async {
            self.notify(&batch.packets).await?;
            if batch.rows.is_empty() && batch.notify_topics.is_empty() {
                return Ok(());
            }
            self.store(&batch.rows, &batch.notify_topics).await
        });
        let sent = {
            // Create the timer on the backend's runtime because the round trip may outlive the
            // caller's runtime.
            let _backend = self.runtime.enter();
            timeout(limit, self.unless_silent(round_trip))
        };
        sent.await.unwrap_or_else(|_| {
            self.close();
            Err(StoreError::indeterminate(format!("no response within {limit:?}")))
        })
    }

    /// Waits for a response, and closes the session if it has gone silent (T8).
    async fn unless_silent<T>(
        &self,
        response: impl Future<Output = Result<T, StoreError>>,
    ) -> Result<T, StoreError> {
        tokio::select! {
            biased;
            response = response => response,
            () = self.target.until_silent(&self.session) => {
                self.close();
                Err(StoreError::indeterminate(SILENT))
            }
        }
    }

    async fn notify(&self, payloads: &[String]) -> Result<(), StoreError> {
        let channel = &self.channel;
        match payloads {
            [] => Ok(()),
            [one] => self.execute(&self.notify_one, &[channel, one]).await,
            _ => {
                let payloads = column(payloads, String::as_str);
                self.execute(&self.notify, &[channel, &payloads]).await
            }
        }
    }

    async fn execute(&self, sql: &Sql, parameters: &[&dyn Param]) -> Result<(), StoreError> {
        self.query(sql, parameters).await.map(drop)
    }

    async fn query(&self, sql: &Sql, parameters: &[&dyn Param]) -> Result<Vec<Row>, StoreError> {
        match sql {
            Sql::Prepared(statement) => {
                let values = column(parameters, |parameter| {
                    let (value, _) = parameter.typed();
                    value
                });
                let request = self.session.client().query(statement, &values);
                self.session.confirm(request).await
            }
            Sql::Text(text) => self.session.query(text, parameters).await,
        }
    }
}
