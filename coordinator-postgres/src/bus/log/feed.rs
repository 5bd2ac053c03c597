//! One durable subscription. It reads the log at its own pace (U10), and notifications only tell it
//! when to read. Messages that nobody stored are delivered as they come.

mod polling;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use coordinator_backend_kit::NotificationWaiter;
use coordinator_core::relay::Repeats;
use coordinator_core::{Feed, FeedEvent, Gap, GapCause, Topic, async_trait};
use futures_util::future::select_all;
use tokio::time::{Instant, sleep_until};

use super::Log;
use super::batch::{Floor, LogBatch, LogRow};
use super::cursor::{self, LogIdentity};
use super::position::{LogPosition, LogTopics, Snapshot};
use super::reads::{PendingRead, ReadResult};
use super::statements::{MAX_BYTES, MAX_ROWS};
use crate::bus::LiveFeed;
use crate::bus::publisher::topic_id;
use crate::connections::Connections;
use crate::notifier::NotificationKind;
use crate::store_error::StoreError;
use polling::{PollSchedule, StallDetector};

/// How much is read again after the log was replaced by another one (U15).
const REWIND_MS: i64 = 60_000;

/// How often the log is polled even without notifications (U13).
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The state of a reader: its topics and its position.
#[derive(Debug)]
pub(in crate::bus) struct ReadState {
    pub(super) log_topics: Arc<LogTopics>,
    pub(super) position: LogPosition,
    /// The log of the position. `None`: any.
    pub(super) identity: Option<LogIdentity>,
    /// When the row at the position was stored, in milliseconds of the server's clock.
    pub(super) at: i64,
    /// The transactions that were committed before the subscription. Their messages are skipped.
    pub(super) already_committed: Option<Snapshot>,
}

impl ReadState {
    /// Starts after everything that the snapshot shows. `at`: the server's time of the snapshot.
    pub(super) fn after_snapshot(
        topics: &[Topic],
        snapshot: &str,
        at: i64,
        identity: LogIdentity,
    ) -> Self {
        let already_committed = Snapshot::parse(snapshot);
        Self {
            log_topics: LogTopics::new(topics),
            position: LogPosition::Watermark {
                xid: already_committed.xmin().saturating_sub(1),
                id: i64::MAX,
            },
            identity: Some(identity),
            at,
            already_committed: Some(already_committed),
        }
    }
}

/// A subscription to the log.
pub(in crate::bus) struct LogFeed {
    log: Arc<Log>,
    state: ReadState,
    reported_floor: Option<Floor>,
    repeats: Repeats,
    ready: VecDeque<FeedEvent>,
    next: NextStep,
    schedule: PollSchedule,
    stall_detector: StallDetector,
    notifications: Vec<NotificationWaiter>,
    /// Reports when the listening session ends and returns, and receives messages that are sent
    /// without being stored.
    live: LiveFeed,
}

/// The feed's next step.
enum NextStep {
    /// Poll after a notification, or when it is time.
    Poll,
    Batch(PendingRead),
    /// Find the position in a new log from which to continue (U15).
    Rewind(LogIdentity, Rewinding),
}

type Rewinding = tokio::task::JoinHandle<Result<LogPosition, StoreError>>;

impl LogFeed {
    /// Subscribes to notifications for the topics.
    pub(in crate::bus) fn new(
        log: Arc<Log>,
        state: ReadState,
        live: LiveFeed,
        connections: &Connections,
    ) -> Self {
        let topics: Vec<Topic> = state.log_topics.topics.values().cloned().collect();
        Self {
            notifications: Self::subscribe(connections, &topics),
            log,
            state,
            reported_floor: None,
            repeats: Repeats::default(),
            ready: VecDeque::new(),
            next: NextStep::Poll,
            schedule: PollSchedule::starting_now(),
            stall_detector: StallDetector::default(),
            live,
        }
    }

    /// Returns a waiter for each topic, notified when a message was stored.
    pub(in crate::bus) fn subscribe(
        connections: &Connections,
        topics: &[Topic],
    ) -> Vec<NotificationWaiter> {
        let ids = topics.iter().map(|topic| topic_id(topic.name()).simple());
        ids.map(|id| {
            connections
                .notifier
                .listen(NotificationKind::Log, &id.to_string())
        })
        .collect()
    }

    /// Waits for any of the notifications. Cancel safe.
    pub(in crate::bus) async fn any_notified(notifications: &mut [NotificationWaiter]) {
        if notifications.is_empty() {
            return std::future::pending().await;
        }
        select_all(
            notifications
                .iter_mut()
                .map(|notification| Box::pin(notification.notified())),
        )
        .await;
    }

    /// Waits until there may be an event. Cancel safe: a read that is under way continues.
    async fn wait(&mut self) {
        tokio::select! {
            biased;
            () = self.live.arrived() => {}
            done = done(&mut self.next, &mut self.notifications, self.schedule.next_poll()) => self.handle(done),
        }
    }

    fn handle(&mut self, done: StepResult) {
        let is_shared = match std::mem::replace(&mut self.next, NextStep::Poll) {
            NextStep::Poll | NextStep::Rewind(..) => false,
            NextStep::Batch(read) => read.is_shared,
        };
        match done {
            StepResult::Poll => self.poll_log(),
            StepResult::Batch(Ok(batch)) => self.process_batch(&batch, is_shared),
            StepResult::Batch(Err(error)) => self.failed(&error),
            StepResult::Rewind(identity, Ok(position)) => {
                self.state.identity = Some(identity);
                self.state.position = position;
                self.schedule.poll_now();
            }
            StepResult::Rewind(_, Err(error)) => self.failed(&error),
        }
    }

    fn poll_log(&mut self) {
        let numbers = self.schedule.numbers_first();
        self.next = NextStep::Batch(self.log.reads.read(&self.state, numbers));
    }

    fn failed(&mut self, error: &StoreError) {
        tracing::debug!(%error, "the log cannot be read");
        self.schedule.failed();
    }

    fn process_batch(&mut self, batch: &LogBatch, is_shared: bool) {
        let known = *self.state.identity.get_or_insert(batch.identity);
        if known != batch.identity {
            return self.rewind(batch.identity);
        }
        self.report_floor(batch.floor);
        for row in &batch.rows {
            self.process_row(row);
        }
        let counted = matches!(self.state.position, LogPosition::Numbers(_));
        let full = batch.rows.len() >= usize::try_from(MAX_ROWS).unwrap_or(usize::MAX)
            || batch.bytes >= usize::try_from(MAX_BYTES).unwrap_or(usize::MAX);
        let xmin = batch.snapshot.xmin();
        self.stall_detector
            .observe(&self.log.statements, xmin, batch.waiting && !counted);
        if full || is_shared {
            self.schedule.poll_now();
        } else {
            self.schedule
                .polled(batch.waiting, counted, !batch.rows.is_empty());
        }
    }

    fn process_row(&mut self, row: &LogRow) {
        match (&mut self.state.position, row.number) {
            (LogPosition::Watermark { xid, id }, _) => (*xid, *id) = (row.xid, row.id),
            (LogPosition::Numbers(numbers), Some(number)) => {
                if let Some(last) = numbers.get_mut(row.topic) {
                    *last = number;
                }
            }
            (LogPosition::Numbers(_), None) => return,
        }
        self.state.at = row.at;
        let old = |already_committed: &Snapshot| already_committed.shows(row.xid);
        if self.state.already_committed.as_ref().is_some_and(old)
            || !self.repeats.is_new(&row.frame)
        {
            return;
        }
        let frame = row.frame.clone();
        let cursor = Some(self.cursor());
        self.ready.push_back(FeedEvent::Frame { frame, cursor });
    }

    fn cursor(&self) -> coordinator_core::Cursor {
        let identity = self.state.identity.unwrap_or(LogIdentity(0));
        cursor::write(
            identity,
            self.state.at,
            &self.state.position,
            &self.state.log_topics,
        )
    }

    /// Reports a gap if rows were deleted before they were read (U14).
    fn report_floor(&mut self, floor: Option<Floor>) {
        let Some(floor) = floor.filter(|floor| {
            self.reported_floor
                .is_none_or(|reported_floor| reported_floor < *floor)
        }) else {
            return;
        };
        self.reported_floor = Some(floor);
        if self
            .state
            .already_committed
            .as_ref()
            .is_some_and(|already_committed| already_committed.shows(floor.xid))
        {
            return;
        }
        let mut gap = Gap::new(GapCause::Retention);
        let mut up_to = self.state.position.clone();
        match &mut up_to {
            LogPosition::Watermark { xid, id } => {
                // Position 0 asks for whatever is there, so nothing was missed.
                if *xid == 0 {
                    return;
                }
                (*xid, *id) = (floor.xid, floor.id);
            }
            LogPosition::Numbers(numbers) => {
                if let ([last], Some(number)) = (numbers.as_mut_slice(), floor.number) {
                    if *last == 0 {
                        return;
                    }
                    gap.missing = Some((number - *last).unsigned_abs());
                    *last = number;
                }
            }
        }
        let identity = self.state.identity.unwrap_or(LogIdentity(0));
        let to = cursor::write(identity, self.state.at, &up_to, &self.state.log_topics);
        gap.range = Some((self.cursor(), to));
        if let (1, Some(topic)) = (
            self.state.log_topics.topics.len(),
            self.state.log_topics.topics.values().next(),
        ) {
            gap.topic = Some(topic.clone());
        }
        self.ready.push_back(FeedEvent::Gap(gap));
    }

    /// Continues in another log (U15). Messages of the old log may be missing from it, and others
    /// may have been read already. So the last minute is read again, and known messages are
    /// skipped.
    fn rewind(&mut self, identity: LogIdentity) {
        self.ready
            .push_back(FeedEvent::Gap(Gap::new(GapCause::LogReset)));
        self.state.already_committed = None;
        self.reported_floor = None;
        let (statements, log_topics) = (self.log.statements.clone(), self.state.log_topics.clone());
        let since = self.state.at.saturating_sub(REWIND_MS);
        let rewinding = tokio::spawn(async move { statements.rewind(&log_topics, since).await });
        self.next = NextStep::Rewind(identity, rewinding);
    }
}

/// The result of a step.
enum StepResult {
    Poll,
    Batch(ReadResult),
    Rewind(LogIdentity, Result<LogPosition, StoreError>),
}

async fn done(
    next: &mut NextStep,
    notifications: &mut [NotificationWaiter],
    next_poll: Instant,
) -> StepResult {
    match next {
        NextStep::Batch(read) => StepResult::Batch(read.done().await),
        NextStep::Rewind(identity, rewinding) => {
            let gone = |error| Err(StoreError::unavailable(error));
            StepResult::Rewind(*identity, rewinding.await.unwrap_or_else(gone))
        }
        NextStep::Poll => {
            tokio::select! {
                () = LogFeed::any_notified(notifications) => {}
                () = sleep_until(next_poll) => {}
            }
            StepResult::Poll
        }
    }
}

#[async_trait]
impl Feed for LogFeed {
    async fn next(&mut self) -> Option<FeedEvent> {
        loop {
            if let Some(event) = self.ready.pop_front().or_else(|| self.live.pop()) {
                return Some(event);
            }
            self.wait().await;
        }
    }
}
