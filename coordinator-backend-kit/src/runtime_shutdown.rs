//! Detects that the runtime that runs a backend's tasks has shut down.

use coordinator_core::{Feed, FeedEvent, async_trait};
use tokio::sync::watch;

/// Tells callers on other runtimes to stop waiting for tasks that will never run again.
#[derive(Debug, Clone)]
pub struct RuntimeShutdown(watch::Receiver<()>);

impl RuntimeShutdown {
    /// The error message for a backend that can't move to another runtime.
    pub const MESSAGE: &str = "the runtime that connected this backend has shut down; keep that \
        runtime running, or connect again";

    /// Starts watching the current runtime.
    pub fn of_current() -> Self {
        let (sender, receiver) = watch::channel(());
        // A runtime drops its tasks when it shuts down, which closes the channel.
        tokio::spawn(async move { sender.closed().await });
        Self(receiver)
    }

    /// Returns whether the runtime has started to drop its tasks.
    pub fn has_begun(&self) -> bool {
        self.0.has_changed().is_err()
    }

    /// Waits for the shutdown. This method is cancel safe.
    pub async fn wait(&mut self) {
        self.0.changed().await.ok();
    }

    /// Wraps `feed` so that it ends with the runtime.
    pub fn guard_feed(&self, feed: Box<dyn Feed>) -> Box<dyn Feed> {
        Box::new(GuardedFeed { feed, shutdown: self.clone() })
    }
}

struct GuardedFeed {
    feed: Box<dyn Feed>,
    shutdown: RuntimeShutdown,
}

#[async_trait]
impl Feed for GuardedFeed {
    async fn next(&mut self) -> Option<FeedEvent> {
        tokio::select! {
            biased;
            event = self.feed.next() => event,
            () = self.shutdown.wait() => None,
        }
    }
}
