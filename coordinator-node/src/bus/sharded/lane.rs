//! The task that reads one subscription on behalf of many shards.

use std::sync::Arc;
use std::time::Duration;

use coordinator_backend_kit::{Mutex, StoreError};
use coordinator_core::{Bytes, ErrorKind, ShardId, Start, Topic};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until, timeout};

use super::buffer::{Entry, Position};
use super::fanout::{Fanout, LaneId, MAX_HOLDUP, Room};
use crate::bus::queue::Event;
use crate::bus::{Inner, Subscribe, Subscription, into_cause};

/// How far a replaying lane reads ahead. Anything read ahead is wasted when the lane merges.
const READ_AHEAD: usize = 32;

/// Waiting shards get their own lane once the newest lane has been quiet for `SCOUT_QUIET`, or has
/// been open for `SCOUT_LIMIT`.
const SCOUT_QUIET: Duration = Duration::from_millis(100);
const SCOUT_LIMIT: Duration = Duration::from_secs(1);

/// Returns a payload's shard, or why it has none.
pub(super) type Route = Box<dyn Fn(&Bytes) -> Result<ShardId, String> + Send + Sync>;

/// State shared by the shards that read one topic with the same routing and shard count.
pub(super) struct Shared {
    pub(super) bus: Arc<Inner>,
    pub(super) topic: Topic,
    pub(super) route: Route,
    pub(super) progress_every: Duration,
    pub(super) fanout: Mutex<Fanout>,
}

impl Shared {
    /// Updates the fanout, and then opens a lane if it needs one.
    pub(super) fn update<R>(self: &Arc<Self>, change: impl FnOnce(&mut Fanout) -> R) -> R {
        let mut fanout = self.fanout.lock();
        let result = change(&mut fanout);
        let to_open = fanout.lane_to_open();
        drop(fanout);
        if let Some((id, origin)) = to_open {
            let task =
                LaneTask { shared: self.clone(), id, wake: Arc::default(), is_bus_open: false };
            // The task exits when its last reader leaves or the node stops.
            drop(self.bus.context.tasks.spawn(task.run(origin)));
        }
        result
    }
}

struct LaneTask {
    shared: Arc<Shared>,
    id: LaneId,
    wake: Arc<Notify>,
    /// Set when the task exits normally. Otherwise, the node or its runtime has shut down.
    is_bus_open: bool,
}

/// Why a lane's task stopped reading.
#[derive(PartialEq)]
enum Closed {
    Lane,
    Bus,
}

impl LaneTask {
    async fn run(mut self, origin: Position) {
        let shared = self.shared.clone();
        let bus = self.shared.bus.clone();
        let wire = bus.wire_topic(&shared.topic);
        let mut subscribe = Subscribe::new(Ok(bus.clone()), shared.topic.clone(), wire);
        if origin.0 != Start::Now {
            subscribe = subscribe.start(origin.0.clone()).capacity(READ_AHEAD);
        }

        self.is_bus_open = match subscribe.await {
            Ok(subscription) => {
                shared.update(|fanout| fanout.opened(self.id, &origin, self.wake.clone()));
                self.read(subscription).await == Closed::Lane
            }
            Err(error) => {
                // A rejection may concern only this cursor, but an outage affects every shard.
                let affected = (error.kind() == ErrorKind::Rejected).then_some(&origin);
                let error = StoreError::new(error.kind(), into_cause(error));
                shared.update(|fanout| fanout.failed(affected, &error));
                bus.check_runtime().is_ok() && !bus.feeds.lock().closed
            }
        };
    }

    /// Reads until the lane or the bus closes.
    async fn read(&self, mut subscription: Subscription<Bytes>) -> Closed {
        let scout_limit = Instant::now() + SCOUT_LIMIT;
        let mut scout_until = Some(Instant::now() + SCOUT_QUIET);
        let mut progress_at = None;
        loop {
            let now = Instant::now();
            if scout_until.is_some_and(|at| now >= at) {
                scout_until = None;
                self.shared.update(|fanout| fanout.stop_scouting(self.id));
            }
            if progress_at.is_some_and(|at| now >= at) {
                progress_at = None;
                self.shared.update(|fanout| fanout.announce_progress(self.id));
            }

            let deadline = scout_until.into_iter().chain(progress_at).min();
            match self.shared.update(|fanout| fanout.make_room(self.id)) {
                Room::Available => {}
                Room::LaneClosed => return Closed::Lane,
                Room::BlockedBy(readers) => {
                    timeout(MAX_HOLDUP / 4, self.wake.notified()).await.ok();
                    self.shared.update(|fanout| fanout.record_holdup(&readers, now.elapsed()));
                    if subscription.is_closed() {
                        return Closed::Bus;
                    }
                    continue;
                }
            }

            let event = tokio::select! {
                biased;
                event = subscription.next_event() => match event {
                    Some(event) => event,
                    None => return Closed::Bus,
                },
                () = self.wake.notified() => continue,
                () = sleep_until(deadline.unwrap_or(now)), if deadline.is_some() => continue,
            };
            let now = Instant::now();
            if scout_until.is_some() {
                scout_until = Some(scout_limit.min(now + SCOUT_QUIET));
            }
            if progress_at.is_none() && event.cursor().is_some() {
                progress_at = now.checked_add(self.shared.progress_every);
            }
            let entry = self.route(event);
            self.shared.update(|fanout| fanout.push(self.id, entry));
        }
    }

    fn route(&self, event: Event) -> Entry {
        let Event::Message { payload, .. } = &event else {
            return Entry { shard: None, event };
        };
        match (self.shared.route)(payload) {
            Ok(shard) => Entry { shard: Some(shard), event },
            Err(error) => Entry { shard: None, event: event.into_malformed(error) },
        }
    }
}

impl Drop for LaneTask {
    fn drop(&mut self) {
        if self.is_bus_open {
            self.shared.update(|fanout| fanout.stop_scouting(self.id));
        } else {
            self.shared.fanout.lock().close();
        }
    }
}
