//! The publishing session, shared by all publishers of a process. Messages that are published
//! during a round trip leave together in the next one.
//!
//! There is no sending task: a publisher that finds the session free sends for all who wait. So a
//! single message leaves at once, without a task switch.

mod connection;
mod notify_throttle;
mod rows;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use coordinator_backend_kit::{Dial, Mutex};
use coordinator_core::Frame;
use futures_util::future::BoxFuture;
use tokio::runtime::Handle;
use tokio::sync::{Mutex as AsyncMutex, OwnedMutexGuard, Semaphore, SemaphorePermit, oneshot};
use tokio::time::{Instant, sleep_until, timeout, timeout_at};
use uuid::Uuid;

use crate::connections::Connections;
use crate::packet::{Charset, Packer, Reference};
use crate::store_error::StoreError;
use connection::Connection;
use notify_throttle::{NotifyThrottle, NotifyTime};
pub(super) use rows::{NewLogRow, topic_id};

/// The most bytes that may wait to be sent (U8). Further publishers wait for room, as long as their
/// callers like.
const MAX_WAITING_BYTES: usize = 16 * 1024 * 1024;
/// The limit for an answer, plus a second for each `MIN_BYTES_PER_SECOND`. Publishers give up
/// earlier, and try again.
const SEND_TIMEOUT: Duration = Duration::from_secs(10);
const MIN_BYTES_PER_SECOND: usize = 4 * 1024 * 1024;
/// A round trip outlasts its caller at most until this time after its start, even if the dial took
/// longer: the dial may have met an outage.
const MAX_GRACE: Duration = Duration::from_secs(2);

/// How a frame is sent: whole in a packet, split into fragments, or as a reference to a stored
/// payload.
#[derive(Debug, Clone, Copy)]
pub(super) enum Encoding {
    Whole,
    Fragments,
    Reference(Reference),
}

/// A request to send, and the channel for its answer.
#[derive(Debug)]
struct Job {
    content: JobContent,
    answer: oneshot::Sender<Result<(), StoreError>>,
}

/// The content of a request to send.
#[derive(Debug)]
pub(super) enum JobContent {
    Frames(Vec<(Frame, Encoding)>),
    /// Stores rows, and notifies their readers soon (U13).
    Rows(Vec<NewLogRow>),
    /// Notifies the readers of rows that others have stored on these topics. With a counter, the
    /// rows are numbered first.
    Notifications(Vec<Uuid>),
}

/// The content of one round trip.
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
    connection: Mutex<Option<Arc<Connection>>>,
    dialling: AsyncMutex<Dial<Connection, StoreError>>,
    waiting: Mutex<Vec<Job>>,
    /// Held during a round trip, so that batches keep their order (U2).
    packer: Arc<AsyncMutex<Packer>>,
    room: Semaphore,
    uses_counter: bool,
    throttle: NotifyThrottle,
}

impl Publisher {
    /// `uses_counter`: whether rows are numbered after they are stored (U12).
    pub(super) fn new(connections: Arc<Connections>, uses_counter: bool) -> Self {
        Self {
            connections,
            connection: Mutex::default(),
            dialling: AsyncMutex::default(),
            waiting: Mutex::default(),
            packer: Arc::new(AsyncMutex::new(Packer::new(Charset::Ascii))),
            room: Semaphore::new(MAX_WAITING_BYTES),
            uses_counter,
            throttle: NotifyThrottle::default(),
        }
    }

    /// The character set of the server. Connects first if necessary.
    pub(super) async fn charset(&self) -> Result<Charset, StoreError> {
        Ok(self.connection().await?.charset())
    }

    /// Reserves room in the queue (U8).
    pub(super) async fn room(&self, bytes: usize) -> Result<SemaphorePermit<'_>, StoreError> {
        let bytes = u32::try_from(bytes.min(MAX_WAITING_BYTES)).unwrap_or(u32::MAX);
        let room = self.room.acquire_many(bytes).await;
        room.map_err(StoreError::unavailable)
    }

    /// Stores a large payload, and returns the id of its row (U7).
    pub(super) async fn store_payload(&self, payload: &[u8]) -> Result<i64, StoreError> {
        self.connection().await?.store_payload(payload).await
    }

    /// If this call is dropped, its content is not sent later: it would be stale by then (E16).
    pub(super) async fn submit(self: &Arc<Self>, content: JobContent) -> Result<(), StoreError> {
        let (sender, mut answer) = oneshot::channel();
        self.waiting.lock().push(Job {
            content,
            answer: sender,
        });
        let dropped = || StoreError::indeterminate("the one who sent it gave up");
        // The previous sender may have sent this as well.
        let answer = tokio::select! {
            biased;
            answer = &mut answer => answer,
            packer = self.packer.clone().lock_owned() => {
                if let Ok(answer) = answer.try_recv() {
                    Ok(answer)
                } else {
                    self.flush(packer).await;
                    answer.await
                }
            }
        };
        answer.map_err(|_| dropped())?
    }

    /// Sends everything that waits, in one round trip.
    async fn flush(self: &Arc<Self>, mut packer: OwnedMutexGuard<Packer>) {
        let connection = self.connection().await;
        let jobs = std::mem::take(&mut *self.waiting.lock());
        let connection = match connection {
            Ok(connection) => connection,
            Err(error) => return answer_all(jobs.into_iter().map(|job| job.answer), &Err(error)),
        };
        packer.set_charset(connection.charset());
        let (mut batch, answers) = pack_jobs(&mut packer, jobs);
        batch.notify_topics = self.topics_to_notify(std::mem::take(&mut batch.notify_topics));
        let uses_counter = self.uses_counter;
        let in_flight = InFlight {
            connection: connection.clone(),
            started: Instant::now(),
            round_trip: Some(Box::pin(async move {
                answer_all(answers, &transmit(&connection, &batch, uses_counter).await);
                drop(packer);
            })),
        };
        in_flight.complete().await;
    }

    /// Returns the topics to notify now. The others are deferred, and a task notifies them later.
    fn topics_to_notify(self: &Arc<Self>, topics: BTreeSet<Uuid>) -> BTreeSet<Uuid> {
        let received = self.connections.notifier.log_notifications();
        match self.throttle.schedule(Instant::now(), received, topics) {
            NotifyTime::Now(topics) => topics,
            NotifyTime::At(at) => {
                let publisher = Arc::downgrade(self);
                tokio::spawn(async move {
                    sleep_until(at).await;
                    if let Some(publisher) = publisher.upgrade() {
                        publisher.notify_deferred().await;
                    }
                });
                BTreeSet::new()
            }
        }
    }

    async fn notify_deferred(self: &Arc<Self>) {
        self.throttle.timer_fired();
        if let Err(error) = self.submit(JobContent::Notifications(Vec::new())).await {
            // Readers also poll.
            tracing::debug!(%error, "stored, but subscribers were not notified");
        }
    }

    /// Returns the open connection, or opens one.
    async fn connection(&self) -> Result<Arc<Connection>, StoreError> {
        if let Some(connection) = self.current_connection() {
            return Ok(connection);
        }
        let mut dialling = self.dialling.lock().await;
        if let Some(connection) = self.current_connection() {
            return Ok(connection);
        }
        let dial = || {
            let connections = self.connections.clone();
            async move { Connection::dial(&connections).await }
        };
        let mut connection = dialling.run(dial).await?;
        if connection.is_ended() {
            // An earlier caller's dial may have ended long ago.
            connection = dialling.run(dial).await?;
        }
        Ok(self.connection.lock().insert(Arc::new(connection)).clone())
    }

    fn current_connection(&self) -> Option<Arc<Connection>> {
        let mut current = self.connection.lock();
        if current.as_ref().is_some_and(|known| known.is_ended()) {
            *current = None;
        }
        current.clone()
    }
}

async fn transmit(
    connection: &Connection,
    batch: &PublishBatch,
    uses_counter: bool,
) -> Result<(), StoreError> {
    let bytes: usize = batch.rows.iter().map(|row| row.payload.len()).sum();
    let large = u64::try_from(bytes / MIN_BYTES_PER_SECOND).unwrap_or(u64::MAX);
    let limit = SEND_TIMEOUT + Duration::from_secs(large);
    let sent = timeout(limit, connection.send(batch, uses_counter)).await;
    sent.unwrap_or_else(|_| {
        connection.close();
        Err(StoreError::indeterminate(format!(
            "no answer within {limit:?}"
        )))
    })
}

/// A round trip that outlasts a caller who gives up.
///
/// A session that hangs would block the next round trip, and must be closed. But the caller may
/// have spent most of its time waiting for the dial. If that closed the session, each new one could
/// meet the same fate. So the round trip gets as much time as a new session would cost.
struct InFlight {
    connection: Arc<Connection>,
    started: Instant,
    /// `None` once it has completed.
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
        let Ok(runtime) = Handle::try_current() else {
            return connection.close();
        };
        let deadline = self.started + connection.dial_time().min(MAX_GRACE);
        runtime.spawn(async move {
            // By reference: the round trip keeps the next one out until the session is closed.
            if timeout_at(deadline, &mut round_trip).await.is_err() {
                connection.close();
            }
        });
    }
}

type AnswerSender = oneshot::Sender<Result<(), StoreError>>;

/// Packs the jobs whose callers still wait.
fn pack_jobs(packer: &mut Packer, jobs: Vec<Job>) -> (PublishBatch, Vec<AnswerSender>) {
    let mut batch = PublishBatch::default();
    let mut answers = Vec::with_capacity(jobs.len());
    for Job { content, answer } in jobs {
        if answer.is_closed() {
            continue;
        }
        answers.push(answer);
        match content {
            JobContent::Frames(frames) => {
                for (frame, encoding) in &frames {
                    match encoding {
                        Encoding::Whole => packer.whole(frame),
                        Encoding::Fragments => packer.fragments(frame),
                        Encoding::Reference(to) => packer.reference(frame, *to),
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
    (batch, answers)
}

fn answer_all(answers: impl IntoIterator<Item = AnswerSender>, answer: &Result<(), StoreError>) {
    for sender in answers {
        let answer = answer.as_ref().copied().map_err(StoreError::duplicate);
        // Fails if the caller gave up.
        drop(sender.send(answer));
    }
}
