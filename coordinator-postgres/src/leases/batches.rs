//! Batches requests: those that arrive while a statement is under way leave together in the next
//! one, so that one commit serves many (P20).
//!
//! Each operation has its own queue and statement, so a renewal never waits behind many
//! acquisitions.

use std::sync::Arc;
use std::time::Duration;

use coordinator_core::{ErrorKind, FencingToken, Holder, Instance, MemberId};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, timeout_at};
use tokio_postgres::Row;
use tokio_util::task::AbortOnDropHandle;
use uuid::Uuid;

use crate::connections::Connections;
use crate::query::{Param, ReadColumn as _, column};
use crate::row_lock_retry::RowLockRetry;
use crate::store_error::{StoreError, microseconds, unsigned};

/// The length of each queue. When it is full, callers wait.
const MAX_QUEUED: usize = 10_000;
/// The most renewals in one statement. A heartbeat behind it waits for a few hundredths of a
/// second.
const MAX_RENEWALS: usize = 4_000;
/// The most requests of any other kind, which take the server longer.
const MAX_BATCH: usize = 200;
/// Renewals of many leases fall due one by one. They are collected for this fraction of the
/// shortest TTL among them, so that few statements are needed.
const GATHER_FRACTION: u32 = 10;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Operation {
    Acquire,
    Renew,
    Release,
    Wait,
    Leave,
}

impl Operation {
    /// The statement, with one array parameter for each column. `$11`: whether to wait for the TTL
    /// of a dead holder. `$13`: whether our sessions prove that this process lives.
    const fn statement(self) -> &'static str {
        match self {
            Self::Acquire => {
                "select * from {schema}.acquire_leases($1, $2, $3, $4, $5, $6, $7, $8, $11, $13)"
            }
            Self::Wait => {
                "select a.place, l.* from unnest($1, $2, $3, $4, $5, $6, $8, $10) with ordinality \
                 as a (id, key, owner, instance, attempt, span, old_lock, bell, place), lateral \
                 {schema}.wait_for_lease(a.id, a.key, a.owner, a.instance, a.attempt, a.bell, a.span, a.old_lock, $11) as l"
            }
            Self::Release => "select * from {schema}.release_leases($1, $4, $7, $9)",
            Self::Renew => "select place, verdict from {schema}.renew_leases($1, $4, $7, $6, $12)",
            Self::Leave => {
                // The waiter may have entered the queue again, with another notification id. One
                // that is just being called cannot leave: its turn times out.
                "with gone as (select w.id, w.instance, w.attempt from {schema}.lease_waiter as w \
                 join unnest($1, $4, $5, $10) as a (id, instance, attempt, bell) using (id, instance, attempt, bell) for update of w skip locked) \
                 delete from {schema}.lease_waiter as w using gone where (w.id, w.instance, w.attempt) = (gone.id, gone.instance, gone.attempt)"
            }
        }
    }
}

/// One request. Each operation uses the fields it needs.
#[derive(Debug, Clone)]
pub(super) struct Request {
    pub(super) id: Uuid,
    pub(super) key: String,
    pub(super) owner: String,
    pub(super) instance: Uuid,
    pub(super) attempt: i64,
    /// The TTL or, for a wait, how long the waiter stays in the queue without asking again. In
    /// microseconds.
    pub(super) span: i64,
    /// The grant's token or, for an acquisition, the highest token that the caller has seen.
    pub(super) token: Option<i64>,
    /// The advisory lock by which programs of schema version 1 hold this lease.
    pub(super) old_lock: i64,
    pub(super) successor: Option<String>,
    pub(super) notification_id: Uuid,
    /// Whether the holder still trusts the lease that it renews.
    pub(super) trusted: bool,
    /// A repeated request, because another statement had locked the row. It is not delayed again to
    /// collect more.
    pub(super) is_retry: bool,
}

/// The store's answer about a lease.
#[derive(Debug, Clone, Default)]
pub(super) struct LeaseAnswer {
    pub(super) verdict: String,
    token: Option<i64>,
    owner: Option<String>,
    instance: Option<Uuid>,
    free_in: Option<i64>,
    /// In milliseconds.
    pub(super) quarantine: Option<i64>,
}

impl LeaseAnswer {
    /// Reads a row whose first column is the request's index.
    pub(super) fn read(row: &Row) -> Result<Self, StoreError> {
        let verdict = row.read(1)?;
        if row.len() == 2 {
            return Ok(Self {
                verdict,
                ..Self::default()
            });
        }
        Ok(Self {
            verdict,
            token: row.read(2)?,
            owner: row.read(3)?,
            instance: row.read(4)?,
            free_in: row.read(5)?,
            quarantine: row.read(6)?,
        })
    }

    pub(super) fn token(&self) -> FencingToken {
        FencingToken::new(unsigned(self.token.unwrap_or_default()))
    }

    pub(super) fn free_in(&self) -> Duration {
        Duration::from_micros(unsigned(self.free_in.unwrap_or_default()))
    }

    pub(super) fn set_free_in(&mut self, free_in: Duration) {
        self.free_in = Some(microseconds(free_in));
    }

    pub(super) fn holder(&self) -> Holder {
        let owner = MemberId::from(self.owner.as_deref().unwrap_or_default());
        let instance = Instance::from_bytes(self.instance.unwrap_or_default().into_bytes());
        Holder::new(owner, instance, self.token()).free_in(self.free_in())
    }
}

type Reply = oneshot::Sender<Result<LeaseAnswer, StoreError>>;

type RequestQueue = mpsc::Sender<(Request, Option<Reply>)>;

/// Batches the requests of one operation.
#[derive(Debug)]
pub(super) struct RequestBatcher {
    queue: RequestQueue,
    _task: AbortOnDropHandle<()>,
}

impl RequestBatcher {
    /// `abandoned` gets the requests that were carried out after their caller gave up. Waits need
    /// this: the waiter would stay in the store's queue.
    pub(super) fn start(
        connections: &Arc<Connections>,
        operation: Operation,
        abandoned: Option<&Self>,
    ) -> Self {
        let (queue, requests) = mpsc::channel(MAX_QUEUED);
        let abandoned = abandoned.map(|batcher| batcher.queue.clone());
        let sends = send_all(connections.clone(), operation, requests, abandoned);
        Self {
            queue,
            _task: AbortOnDropHandle::new(tokio::spawn(sends)),
        }
    }

    /// Sends a request, and repeats it while another statement has locked the lease's row.
    pub(super) async fn request(&self, mut request: Request) -> Result<LeaseAnswer, StoreError> {
        let mut retry = RowLockRetry::default();
        loop {
            let (reply, answer) = oneshot::channel();
            let closed = || StoreError::indeterminate("the backend's runtime has ended");
            let queued = self.queue.send((request.clone(), Some(reply))).await;
            queued.map_err(|_| closed())?;
            let answer = answer.await.map_err(|_| closed())??;
            if answer.verdict != "busy" {
                return Ok(answer);
            }
            request.is_retry = true;
            retry.wait().await;
        }
    }

    /// Sends a request without waiting for its answer.
    pub(super) fn send(&self, request: Request) {
        drop(self.queue.try_send((request, None)));
    }
}

async fn send_all(
    connections: Arc<Connections>,
    operation: Operation,
    mut requests: mpsc::Receiver<(Request, Option<Reply>)>,
    abandoned: Option<RequestQueue>,
) {
    let statement = operation.statement();
    let renews = operation == Operation::Renew;
    let max_batch = if renews { MAX_RENEWALS } else { MAX_BATCH };
    let mut batch = Vec::new();
    let (mut sent_at, mut sent_over) = (Instant::now(), None);
    while requests.recv_many(&mut batch, max_batch).await > 0 {
        // Renewals leave at once over a new session: holders may be waiting for the answer before
        // they continue.
        let session = connections.control().current();
        let session = session.and_then(|session| session.pid());
        if renews && session.is_some() && session == sent_over {
            let (mut shortest, mut seen) = (Duration::MAX, 0);
            while batch.len() < max_batch {
                for (request, _) in &batch[seen..] {
                    let span = if request.is_retry { 0 } else { request.span };
                    shortest = shortest.min(Duration::from_micros(unsigned(span)));
                }
                seen = batch.len();
                let more = requests.recv_many(&mut batch, max_batch - seen);
                if !matches!(
                    timeout_at(sent_at + shortest / GATHER_FRACTION, more).await,
                    Ok(1..)
                ) {
                    break;
                }
            }
        }
        (sent_at, sent_over) = (Instant::now(), session);
        // Callers that gave up ask again, or never: they do not need an answer to this request.
        batch.retain(|(_, reply)| reply.as_ref().is_none_or(|reply| !reply.is_closed()));
        // All statements lock rows in this order, to avoid deadlocks.
        batch.sort_by_key(|(request, _)| request.id);
        let answers = send_batch(&connections, statement, &batch).await;
        let is_rejected = |error: &StoreError| error.kind() == ErrorKind::Rejected;
        if batch.len() > 1 && !renews && answers.as_ref().is_err_and(is_rejected) {
            // One request may have failed all others, with a name that the database's encoding
            // lacks. This cannot happen to renewals, whose names were accepted before.
            for one in batch.drain(..) {
                let answers = send_batch(&connections, statement, std::slice::from_ref(&one)).await;
                reply([one], &answers, abandoned.as_ref());
            }
        } else {
            reply(batch.drain(..), &answers, abandoned.as_ref());
        }
    }
}

/// Distributes the answers. Requests that were carried out after their caller gave up go to
/// `abandoned`.
fn reply(
    batch: impl IntoIterator<Item = (Request, Option<Reply>)>,
    answers: &Result<Vec<Option<LeaseAnswer>>, StoreError>,
    abandoned: Option<&RequestQueue>,
) {
    for (index, (request, reply)) in batch.into_iter().enumerate() {
        let Some(reply) = reply else { continue };
        let answer = match answers {
            Ok(answers) => {
                let answer = answers.get(index).cloned().flatten();
                answer.ok_or_else(|| StoreError::unreadable("nothing"))
            }
            Err(error) => Err(error.clone()),
        };
        if reply.send(answer).is_err()
            && let Some(abandoned) = abandoned
        {
            drop(abandoned.try_send((request, None)));
        }
    }
}

/// Sends a batch, and returns the answers by index.
async fn send_batch(
    connections: &Connections,
    statement: &str,
    batch: &[(Request, Option<Reply>)],
) -> Result<Vec<Option<LeaseAnswer>>, StoreError> {
    let waits_for_ttl = connections.waits_for_ttl();
    let proves = connections.can_prove_liveness().await?;
    let parameters: [&dyn Param; _] = [
        &column(batch, |(request, _)| request.id),
        &column(batch, |(request, _)| request.key.as_str()),
        &column(batch, |(request, _)| request.owner.as_str()),
        &column(batch, |(request, _)| request.instance),
        &column(batch, |(request, _)| request.attempt),
        &column(batch, |(request, _)| request.span),
        &column(batch, |(request, _)| request.token),
        &column(batch, |(request, _)| request.old_lock),
        &column(batch, |(request, _)| request.successor.as_deref()),
        &column(batch, |(request, _)| request.notification_id),
        &waits_for_ttl,
        &column(batch, |(request, _)| request.trusted),
        &proves,
    ];
    let rows = connections.call(statement, &parameters).await?;
    let mut answers = vec![None; batch.len()];
    for row in &rows {
        let index: i64 = row.read(0)?;
        let index = usize::try_from(index - 1)
            .ok()
            .and_then(|index| answers.get_mut(index));
        if let (Some(answer), Ok(read)) = (index, LeaseAnswer::read(row)) {
            *answer = Some(read);
        }
    }
    Ok(answers)
}
