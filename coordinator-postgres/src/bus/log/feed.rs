//! A durable subscription. It reads the log at its own pace (U10) and uses notifications only as
//! wakeups. Best-effort messages are delivered as they arrive.

mod polling;

use std::collections::VecDeque;
use std::sync::Arc;

use coordinator_backend_kit::NotificationWaiter;
use coordinator_core::relay::Repeats;
use coordinator_core::{Feed, FeedEvent, Gap, GapCause, Topic, async_trait};
use futures_util::future::select_all;
use tokio::task::JoinHandle;

use super::Log;
use super::batch::{Floor, LogBatch, LogRow};
use super::cursor::LogIdentity;
use super::position::LogPosition;
use super::read_state::ReadState;
use super::reads::PendingRead;
use super::statements::{MAX_BYTES, MAX_ROWS};
use crate::bus::LiveFeed;
use crate::bus::publisher::topic_id;
use crate::connections::Connections;
use crate::notifier::NotificationKind;
use crate::store_error::StoreError;
use polling::{PendingRows, PollSchedule};

/// A subscription to the log.
pub(in crate::bus) struct LogFeed {
    log: Arc<Log>,
    state: ReadState,
    repeats: Repeats,
    /// The new log whose gap has been reported, until the feed has resumed in it.
    reported_log: Option<LogIdentity>,
    ready: VecDeque<FeedEvent>,
    next: NextStep,
    schedule: PollSchedule,
    notifications: Vec<NotificationWaiter>,
    /// Receives best-effort messages and the listener's disconnect and reconnect events.
    live: LiveFeed,
}

/// The feed's next step.
enum NextStep {
    /// Read on the next notification, or when the schedule says so.
    Poll,
    Batch(PendingRead),
    /// Find where to resume in a new log (U15).
    Resume(JoinHandle<Result<ReadState, StoreError>>),
}

impl LogFeed {
    /// Creates a feed and subscribes to notifications for its topics.
    pub(in crate::bus) fn new(log: Arc<Log>, state: ReadState, live: LiveFeed) -> Self {
        let topics: Vec<Topic> = state.log_topics.topics.values().cloned().collect();
        Self {
            notifications: Self::subscribe(&live.connections, &topics),
            schedule: PollSchedule::starting_now(
                log.clone(),
                live.connections.listener().is_some(),
            ),
            log,
            state,
            repeats: Repeats::default(),
            reported_log: None,
            ready: VecDeque::new(),
            next: NextStep::Poll,
            live,
        }
    }

    /// Returns one waiter per topic. Each is woken when a message is stored.
    pub(in crate::bus) fn subscribe(
        connections: &Connections,
        topics: &[Topic],
    ) -> Vec<NotificationWaiter> {
        topics
            .iter()
            .map(|topic| topic_id(topic.name()).simple())
            .map(|id| connections.listen(NotificationKind::Log, id))
            .collect()
    }

    /// Waits until any of the waiters is notified. This method is cancel safe.
    pub(in crate::bus) async fn any_notified(notifications: &mut [NotificationWaiter]) {
        if notifications.is_empty() {
            return std::future::pending().await;
        }
        select_all(notifications.iter_mut().map(|waiter| Box::pin(waiter.notified()))).await;
    }

    /// Runs the next step to completion. This method is cancel safe because an in-flight read keeps
    /// running.
    async fn step(&mut self) {
        match &mut self.next {
            NextStep::Poll => {
                tokio::select! {
                    // The read covers a pending notification, so consume that first.
                    biased;
                    () = Self::any_notified(&mut self.notifications) => {}
                    () = self.schedule.until_due() => {}
                }
                let needs_numbering = self.schedule.begin_read();
                self.next = NextStep::Batch(self.log.read(&self.state, needs_numbering));
            }
            NextStep::Batch(read) => {
                let batch = read.done().await;
                let is_shared = read.is_shared;
                self.next = NextStep::Poll;
                match batch {
                    Ok(batch) => self.process_batch(&batch, is_shared),
                    Err(error) => self.failed(&error),
                }
            }
            NextStep::Resume(task) => {
                let resumed = task.await;
                self.next = NextStep::Poll;
                match resumed.map_err(StoreError::unavailable).flatten() {
                    Ok(state) => {
                        self.state = state;
                        self.reported_log = None;
                    }
                    Err(error) => self.failed(&error),
                }
            }
        }
    }

    fn failed(&mut self, error: &StoreError) {
        tracing::debug!(%error, "cannot read the message log");
        self.schedule.failed(&self.state);
    }

    fn process_batch(&mut self, batch: &LogBatch, is_shared: bool) {
        if self.state.identity != batch.identity {
            return self.switch_to(batch.identity);
        }
        for (topic_index, floor) in &batch.floors {
            self.report_floor(*topic_index, *floor);
        }
        for row in &batch.rows {
            // Numbers are consecutive, so any unread ones before this row were deleted.
            if let Some(number) = row.number {
                self.report_missing(row.topic_index, number - 1);
            }
            self.process_row(row);
        }
        // These were looked up after the rows were read, so they may include some of those rows.
        for (topic_index, up_to) in batch.deleted_up_to.iter().enumerate() {
            self.report_missing(topic_index, *up_to);
        }

        let pending = match self.state.position {
            _ if !batch.has_pending_rows => PendingRows::None,
            LogPosition::Watermark { .. } => PendingRows::HeldBack,
            LogPosition::Numbers(_) => PendingRows::Unnumbered,
        };
        let is_full = batch.rows.len() >= usize::try_from(MAX_ROWS).unwrap_or(usize::MAX)
            || batch.bytes >= usize::try_from(MAX_BYTES).unwrap_or(usize::MAX);
        if pending == PendingRows::HeldBack {
            self.log.held_back_by(batch.snapshot.xmin());
        }
        if !batch.rows.is_empty() {
            self.schedule.advanced();
        }
        // Otherwise, there may be more rows, and the next read follows immediately.
        if !is_full && !is_shared {
            self.schedule.caught_up(&self.state, pending);
        }
    }

    fn process_row(&mut self, row: &LogRow) {
        match (&mut self.state.position, row.number) {
            (LogPosition::Watermark { xid, id }, _) => {
                *xid = row.xid;
                *id = row.id;
            }
            (LogPosition::Numbers(numbers), Some(number)) => {
                if let Some(last_read) = numbers.get_mut(row.topic_index) {
                    *last_read = number;
                }
            }
            (LogPosition::Numbers(_), None) => return,
        }
        self.state.timestamp = row.timestamp;
        if self.state.skips(row) || !self.repeats.is_new(&row.frame) {
            return;
        }
        let frame = row.frame.clone();
        let cursor = Some(self.state.cursor(&self.state.position));
        self.ready.push_back(FeedEvent::Frame { frame, cursor });
    }

    /// In counter mode, reports a topic's unread messages up to and including `up_to` as deleted,
    /// and moves past them (U14).
    fn report_missing(&mut self, topic_index: usize, up_to: i64) {
        let LogPosition::Numbers(numbers) = &mut self.state.position else {
            return;
        };
        let last_read = numbers[topic_index];
        if up_to <= last_read {
            return;
        }
        let from = LogPosition::Numbers(numbers.clone());
        numbers[topic_index] = up_to;

        let mut gap = Gap::new(GapCause::Retention);
        gap.topic = self.state.log_topics.topic(topic_index).cloned();
        gap.missing = Some(up_to.abs_diff(last_read));
        gap.range = Some((self.state.cursor(&from), self.state.cursor(&self.state.position)));
        self.ready.push_back(FeedEvent::Gap(gap));
    }

    /// In watermark mode, reports a gap if rows were deleted before they were read (U14). That
    /// includes a floor at a row that this feed would skip, because it may need a row below that one.
    fn report_floor(&mut self, topic_index: usize, floor: Floor) {
        let known_floor = self.state.known_floors.insert(topic_index, floor);
        if known_floor == Some(floor) || floor.position() <= self.state.position {
            return;
        }

        let mut gap = Gap::new(GapCause::Retention);
        gap.topic = self.state.log_topics.topic(topic_index).cloned();
        let from = self.state.cursor(&self.state.position);
        gap.range = Some((from, self.state.cursor(&floor.position())));
        self.ready.push_back(FeedEvent::Gap(gap));
    }

    /// Switches to a new log (U15), which may be missing some of the old log's messages. If the
    /// feed has to rewind, `repeats` drops the messages that it has already delivered.
    fn switch_to(&mut self, identity: LogIdentity) {
        if self.reported_log.replace(identity) != Some(identity) {
            self.ready.push_back(FeedEvent::Gap(Gap::new(GapCause::LogReset)));
        }
        let log = self.log.clone();
        let state = self.state.clone();
        self.next =
            NextStep::Resume(self.log.runtime.spawn(async move { log.resume(state).await }));
    }
}

#[async_trait]
impl Feed for LogFeed {
    async fn next(&mut self) -> Option<FeedEvent> {
        loop {
            if let Some(event) = self.ready.pop_front().or_else(|| self.live.queue.pop()) {
                return Some(event);
            }
            let live = self.live.queue.clone();
            tokio::select! {
                biased;
                () = live.arrived() => {}
                () = self.step() => {}
            }
        }
    }
}
