//! Polls the log for all of a process's idle feeds in one statement, and wakes those that have
//! something to read (U13, P31).

mod pace;
mod query;

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use coordinator_backend_kit::Mutex;
use coordinator_core::ErrorKind;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, sleep_until};

use super::Log;
use super::read_state::ReadState;
use crate::polling::SHORTEST_DELAY;
use pace::Pace;
pub(super) use pace::{HELD_BACK_DELAY, POLL_INTERVAL, Urgency};
use query::{Changes, Query};

/// The idle feeds. A task polls for them while there are any.
#[derive(Debug, Default)]
pub(super) struct Poller {
    state: Mutex<State>,
    /// Tells the task that the next poll may be due sooner.
    hurry: Notify,
}

#[derive(Debug, Default)]
struct State {
    feeds: BTreeMap<u64, IdleFeed>,
    last_id: u64,
    is_running: bool,
}

#[derive(Debug)]
struct IdleFeed {
    state: ReadState,
    urgency: Urgency,
    woken: Arc<Notify>,
}

/// A feed's registration with the poller, which ends when the feed is woken or this is dropped.
#[derive(Debug)]
pub(super) struct Watch {
    poller: Arc<Poller>,
    id: u64,
    woken: Arc<Notify>,
}

impl Watch {
    /// Waits until the feed has something to read. This method is cancel safe.
    pub(super) async fn woken(&self) {
        self.woken.notified().await;
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        self.poller.state.lock().feeds.remove(&self.id);
    }
}

impl Log {
    /// Has the poller watch for anything that a read from `state` would report.
    pub(super) fn watch(self: &Arc<Self>, state: &ReadState, urgency: Urgency) -> Watch {
        let woken = Arc::<Notify>::default();
        let feed = IdleFeed { state: state.clone(), urgency, woken: woken.clone() };
        let mut shared = self.poller.state.lock();
        shared.last_id += 1;
        let id = shared.last_id;
        shared.feeds.insert(id, feed);
        let was_running = std::mem::replace(&mut shared.is_running, true);
        drop(shared);

        if !was_running {
            self.runtime.spawn(self.poller.clone().run(Arc::downgrade(self)));
        } else if urgency != Urgency::Backup {
            self.poller.hurry.notify_one();
        }
        Watch { poller: self.poller.clone(), id, woken }
    }
}

impl Poller {
    /// The reference is weak, so that this task doesn't keep the pool open between polls.
    async fn run(self: Arc<Self>, log: Weak<Log>) {
        let mut pace = Pace::starting_at(Instant::now());
        let mut has_warned = false;
        while let Some(due) = self.next_poll(&pace) {
            if due > Instant::now() {
                tokio::select! {
                    biased;
                    () = sleep_until(due) => {}
                    // More feeds may follow, so don't go through all of them for each one.
                    () = self.hurry.notified() => sleep(SHORTEST_DELAY).await,
                }
                continue;
            }
            let Some(log) = log.upgrade() else { return };
            let query = self.begin_poll(&mut pace);
            match query.run(&log).await {
                Ok(changes) => {
                    has_warned = false;
                    self.wake(&query, &changes);
                    if !changes.held_back.is_empty() {
                        log.held_back_by(changes.watermark);
                    }
                }
                // Unlike an outage, nothing else reports this.
                Err(error) if error.kind() == ErrorKind::Rejected && !has_warned => {
                    has_warned = true;
                    tracing::warn!(%error, "cannot poll for durable messages, so they may be delayed");
                }
                Err(error) => tracing::debug!(%error, "cannot poll the message log"),
            }
        }
    }

    /// Returns when the next poll is due, or `None` if the task must end because no feed is idle.
    fn next_poll(&self, pace: &Pace) -> Option<Instant> {
        let mut state = self.state.lock();
        state.is_running = !state.feeds.is_empty();
        let feeds = state.feeds.values().map(|it| (it.urgency, it.state.log_topics.topics.len()));
        state.is_running.then(|| pace.next_poll(feeds))
    }

    fn begin_poll(&self, pace: &mut Pace) -> Query {
        let state = self.state.lock();
        let feeds = state.feeds.values().map(|it| (it.urgency, it.state.log_topics.topics.len()));
        let is_included = pace.begin_poll(feeds, Instant::now());
        let mut query = Query::default();
        for (id, feed) in state.feeds.iter().filter(|(_, feed)| is_included(feed.urgency)) {
            query.add(*id, &feed.state);
        }
        query
    }

    fn wake(&self, query: &Query, changes: &Changes) {
        let mut state = self.state.lock();
        for id in query.feeds() {
            let Some(feed) = state.feeds.get(id) else { continue };
            // Rows are usually held back only briefly, so let a feed that finds them retry at its own pace.
            let is_newly_held_back =
                feed.urgency != Urgency::HeldBack && changes.held_back.contains(id);
            let is_replaced = feed.state.identity != changes.identity;
            if changes.ready.contains(id) || is_newly_held_back || is_replaced {
                feed.woken.notify_one();
                state.feeds.remove(id);
            }
        }
    }
}
