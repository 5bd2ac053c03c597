//! The subscription of a process with a best-effort bus. While nobody stores messages, it receives
//! only those that are sent. As soon as a process does, it also reads the log (U20).

use std::sync::Arc;

use coordinator_backend_kit::NotificationWaiter;
use coordinator_core::{Feed, FeedEvent, Topic, async_trait};
use tokio::task::JoinHandle;

use super::log::{self, Log, LogFeed, ReadState};
use super::{LiveFeed, PostgresBus};
use crate::connections::Connections;
use crate::notifier::NotificationKind;
use crate::store_error::StoreError;

/// A best-effort subscription that began while nobody stored messages. Until somebody does, it does
/// not read the log, and so costs the store nothing.
struct BestEffortFeed {
    live: LiveFeed,
    /// Notified when the topics have new rows, and when the first process stores messages.
    notifications: Vec<NotificationWaiter>,
    /// Checks whether messages are stored by now.
    log_check: Option<JoinHandle<bool>>,
    /// The state of the log at the start of the subscription.
    state: ReadState,
    log: Arc<Log>,
    /// Takes over once messages are stored.
    with_log: Option<Box<LogFeed>>,
}

/// Opens a best-effort subscription.
pub(super) async fn open(bus: &PostgresBus, topics: &[Topic]) -> Result<Box<dyn Feed>, StoreError> {
    // Subscribe before checking for a log, so that no message is missed between.
    let mut notifications = LogFeed::subscribe(&bus.connections, topics);
    let first_use = log::first_use_subject();
    notifications.push(bus.connections.listen(NotificationKind::Log, first_use));
    let (live, state, is_used) = bus.open_live_feed(topics).await?;
    if is_used {
        return Ok(Box::new(LogFeed::new(bus.log.clone(), state, live)));
    }
    Ok(Box::new(BestEffortFeed {
        live,
        notifications,
        log_check: None,
        state,
        log: bus.log.clone(),
        with_log: None,
    }))
}

#[async_trait]
impl Feed for BestEffortFeed {
    async fn next(&mut self) -> Option<FeedEvent> {
        loop {
            if let Some(feed) = &mut self.with_log {
                return feed.next().await;
            }
            if let Some(event) = self.live.queue.pop() {
                return Some(event);
            }
            tokio::select! {
                biased;
                () = self.live.queue.arrived() => {}
                () = LogFeed::any_notified(&mut self.notifications), if self.log_check.is_none() => {
                    self.log_check = Some(tokio::spawn(is_used(self.live.connections.clone())));
                }
                is_used = log_check_result(&mut self.log_check) => {
                    self.log_check = None;
                    if is_used {
                        let (log, state) = (self.log.clone(), self.state.clone());
                        self.with_log = Some(Box::new(LogFeed::new(log, state, self.live.clone())));
                        self.notifications.clear();
                    }
                }
            }
        }
    }
}

async fn log_check_result(log_check: &mut Option<JoinHandle<bool>>) -> bool {
    match log_check {
        Some(log_check) => log_check.await.unwrap_or(true),
        None => std::future::pending().await,
    }
}

/// Assumes a log after an error: reading it in vain loses nothing.
async fn is_used(connections: Arc<Connections>) -> bool {
    let rows = connections.call(log::IS_USED, &[]).await;
    rows.map_or(true, |rows| rows.first().is_none_or(|row| row.get(0)))
}
