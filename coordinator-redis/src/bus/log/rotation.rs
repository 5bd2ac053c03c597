//! Schedules the polls that back up lost notices (U29).
//!
//! A script can't read several topics in a cluster, so each poll is one request. All of a backend's
//! topics take turns, which keeps the total rate fixed however many there are.

use std::collections::VecDeque;
use std::sync::{Arc, Weak};
use std::time::Duration;

use coordinator_backend_kit::Mutex;
use tokio::runtime::Handle;
use tokio::task::AbortHandle;
use tokio::time::{Instant, sleep_until};

use super::stream_inbox::StreamInbox;

/// The minimum time between two polls of the same topic.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// The time between polls of different topics, for a total of 20 a second.
const SPACING: Duration = Duration::from_millis(50);

/// Tells each feed when to poll. Its task only runs while there are topics.
#[derive(Debug)]
pub(super) struct Rotation {
    runtime: Handle,
    state: Arc<Mutex<State>>,
}

#[derive(Debug)]
struct State {
    /// New topics join at the back, so they never delay the others.
    turns: VecDeque<Turn>,
    /// The earliest time for the next poll of any topic.
    next_slot: Instant,
    task: Option<AbortHandle>,
}

#[derive(Debug)]
struct Turn {
    inbox: Weak<StreamInbox>,
    /// The topic's index within its feed.
    reader: usize,
    due: Instant,
}

impl Rotation {
    pub(super) fn new(runtime: Handle) -> Self {
        let state = State { turns: VecDeque::new(), next_slot: Instant::now(), task: None };
        Self { runtime, state: Arc::new(Mutex::new(state)) }
    }

    /// Adds one of a feed's topics, until `inbox` is dropped.
    pub(super) fn add(&self, inbox: &Arc<StreamInbox>, reader: usize) {
        let mut state = self.state.lock();
        let turns = &mut state.turns;
        // Short-lived feeds would otherwise pile up for a whole lap.
        if turns.len() == turns.capacity() {
            turns.retain(|turn| turn.inbox.strong_count() > 0);
            turns.reserve(turns.len());
        }
        let due = Instant::now() + POLL_INTERVAL;
        turns.push_back(Turn { inbox: Arc::downgrade(inbox), reader, due });
        if state.task.is_none() {
            state.task = Some(self.runtime.spawn(run(self.state.clone())).abort_handle());
        }
    }

    /// Returns the longest that any current topic has to wait for its next turn.
    pub(super) fn lap(&self) -> Duration {
        let topics = u32::try_from(self.state.lock().turns.len()).unwrap_or(u32::MAX);
        POLL_INTERVAL + SPACING * topics
    }
}

impl Drop for Rotation {
    fn drop(&mut self) {
        if let Some(task) = self.state.lock().task.take() {
            task.abort();
        }
    }
}

async fn run(state: Arc<Mutex<State>>) {
    loop {
        let Some(next) = state.lock().advance(Instant::now()) else {
            return;
        };
        sleep_until(next).await;
    }
}

impl State {
    /// Requests the polls that are due. Returns the time of the next one, or `None` if no topics
    /// are left.
    fn advance(&mut self, now: Instant) -> Option<Instant> {
        while let Some(turn) = self.turns.pop_front() {
            let Some(inbox) = turn.inbox.upgrade() else {
                continue;
            };
            let at = turn.due.max(self.next_slot);
            if at > now {
                self.turns.push_front(turn);
                return Some(at);
            }
            inbox.request_poll(turn.reader);
            self.turns.push_back(Turn { due: now + POLL_INTERVAL, ..turn });
            // Make up for a late timer, but don't send a burst after a pause.
            self.next_slot = (at + SPACING).max(now);
        }
        self.task = None;
        None
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    const BEFORE_FIRST_POLL: Duration = Duration::from_millis(1_975);

    fn add(rotation: &Rotation, count: usize) -> Vec<Arc<StreamInbox>> {
        let inboxes: Vec<Arc<StreamInbox>> = (0..count).map(|_| Arc::default()).collect();
        for inbox in &inboxes {
            rotation.add(inbox, 0);
        }
        inboxes
    }

    /// Returns how many of the topics were asked to poll since the last call.
    fn polled(inboxes: &[Arc<StreamInbox>]) -> usize {
        inboxes.iter().map(|inbox| inbox.take_polls().len()).sum()
    }

    /// U29.
    #[tokio::test(start_paused = true)]
    async fn up_to_40_topics_are_each_polled_every_two_seconds() {
        for count in [1, 40] {
            let rotation = Rotation::new(Handle::current());
            let inboxes = add(&rotation, count);
            sleep(BEFORE_FIRST_POLL).await;
            assert_eq!(polled(&inboxes), 0);
            for _ in 0..5 {
                sleep(POLL_INTERVAL).await;
                assert_eq!(polled(&inboxes), count);
            }
        }
    }

    /// U29.
    #[tokio::test(start_paused = true)]
    async fn many_topics_share_20_polls_a_second() {
        for count in [100, 1_000] {
            let rotation = Rotation::new(Handle::current());
            let inboxes = add(&rotation, count);
            sleep(BEFORE_FIRST_POLL).await;
            for _ in 0..10 {
                sleep(Duration::from_secs(1)).await;
                assert_eq!(polled(&inboxes), 20);
            }
            sleep(rotation.lap()).await;
            assert_eq!(polled(&inboxes), count);
        }
    }

    /// U29.
    #[tokio::test(start_paused = true)]
    async fn new_and_dropped_topics_do_not_delay_the_others() {
        let rotation = Rotation::new(Handle::current());
        let first = add(&rotation, 100);
        let deadline = Instant::now() + rotation.lap();
        let mut later = Vec::new();
        while Instant::now() < deadline {
            later.extend(add(&rotation, 2));
            drop(add(&rotation, 100));
            sleep(SPACING).await;
        }
        assert_eq!(polled(&first), 100);
        let queued = rotation.state.lock().turns.len();
        assert!(queued < 2_000, "{queued} turns for {} topics", first.len() + later.len());
    }

    #[tokio::test(start_paused = true)]
    async fn the_task_ends_with_the_last_topic_and_restarts_with_the_next() {
        let rotation = Rotation::new(Handle::current());
        for _ in 0..2 {
            let inboxes = add(&rotation, 1);
            sleep(rotation.lap()).await;
            assert_eq!(polled(&inboxes), 1);
            drop(inboxes);
            sleep(rotation.lap()).await;
            assert_eq!(Handle::current().metrics().num_alive_tasks(), 0);
        }
    }
}
