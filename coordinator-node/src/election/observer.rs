use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use coordinator_core::{Backoff, FencingToken, Holder, Key, LockBackend, MemberId};
use futures_util::FutureExt;
use rand::rngs::StdRng;
use tokio::sync::Notify;
use tokio_util::sync::DropGuard;

use crate::runtime::backend_call;
use crate::runtime::context::Context;
use crate::runtime::portable::sleep;
use crate::runtime::recovery::Recovery;
use crate::runtime::watch;

/// How often to poll the store when there are no change notifications.
const SLOW_POLL: Duration = Duration::from_secs(5);

/// A period of leadership, as seen by any member.
#[derive(Debug, Clone, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
pub struct Term {
    /// The leader's member ID.
    pub leader: MemberId,
    /// The term's fencing token, which distinguishes terms that have the same leader.
    pub token: FencingToken,
}

/// Tracks an election's current leader. Cheap to clone.
///
/// An observer lags slightly behind the store, so don't use it to decide whether to run leader-only
/// work. Use a [`Leadership`](super::Leadership) for that.
///
/// # Example
/// ```
/// use coordinator_node::Node;
///
/// async fn follow(node: &Node) {
///     let mut observer = node.election("scheduler").observe();
///     while observer.changed().await {
///         match observer.current() {
///             Some(term) => println!("{} is the leader", term.leader),
///             None => println!("no leader"),
///         }
///     }
/// }
/// ```
#[derive(Clone)]
pub struct Observer {
    terms: watch::Receiver<Option<Term>>,
    /// Stops the watcher when the last clone is dropped.
    _task: Option<Arc<DropGuard>>,
}

impl Observer {
    /// Starts watching the holder of `key`. If `locks` is `None`, the observer never reports a
    /// leader.
    pub(crate) fn start(
        context: &Arc<Context>,
        locks: Option<Arc<dyn LockBackend>>,
        key: &Key,
        name: &str,
        changed: &Arc<Notify>,
    ) -> Self {
        let (sender, terms) = watch::channel(None);
        let task = locks.map(|locks| {
            let watcher = TermWatcher {
                random: context.fork_random(),
                backoff: context.retry_backoff(),
                recovery: context.recoveries.running(format!("observer/{name}")),
                locks,
                key: key.clone(),
                changed: changed.clone(),
                terms: sender,
            };
            Arc::new(context.spawn_until_dropped(watcher.run()))
        });
        Self { terms, _task: task }
    }

    /// Returns the latest known term, or `None` if there is no leader or the store hasn't been read
    /// yet.
    pub fn current(&self) -> Option<Term> {
        self.terms.borrow().clone()
    }

    /// Waits for a term to start or end, unless that has already happened since the last call.
    /// Returns `false` if the node has shut down or its backend doesn't support leases. Cancel
    /// safe.
    pub async fn changed(&mut self) -> bool {
        self.terms.changed().await.is_ok()
    }

    /// Waits until there is a leader. Returns `None` if the node has shut down. Cancel safe.
    pub async fn leader(&mut self) -> Option<Term> {
        self.terms.wait_for(Option::is_some).await.ok()?.clone()
    }
}

impl fmt::Debug for Observer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Observer").field("current", &self.current()).finish_non_exhaustive()
    }
}

/// Fetches the current lease holder from the store whenever it may have changed.
struct TermWatcher {
    locks: Arc<dyn LockBackend>,
    key: Key,
    changed: Arc<Notify>,
    terms: watch::Sender<Option<Term>>,
    random: StdRng,
    backoff: Backoff,
    recovery: Recovery,
}

impl TermWatcher {
    async fn run(mut self) {
        loop {
            // Register before reading the holder, so a concurrent change isn't missed.
            let mut hint = backend_call::hint_or_never(self.locks.changed(&self.key)).boxed();
            let local_change = self.changed.notified();
            // Polling the future once subscribes to change hints.
            let hint_was_ready = futures_util::poll!(&mut hint).is_ready();
            let holder = backend_call::call_within(SLOW_POLL, self.locks.holder(&self.key));
            let delay = match holder.await {
                Ok(Ok(holder)) => {
                    self.backoff.reset();
                    self.recovery.succeeded();
                    self.publish(holder)
                }
                Ok(Err(error)) => {
                    self.recovery.failed(error.kind(), &error);
                    self.backoff.next(&mut self.random)
                }
                Err(why) => {
                    self.recovery.unanswered(&why);
                    self.backoff.next(&mut self.random)
                }
            };
            if hint_was_ready {
                // Avoid spinning if the hint is always ready.
                sleep(self.backoff.next(&mut self.random).min(delay)).await;
                continue;
            }
            tokio::select! {
                biased;
                () = local_change => {}
                () = &mut hint => {}
                () = sleep(delay) => {}
            }
        }
    }

    /// Publishes the current term, and returns how long to wait for a hint before reading again.
    fn publish(&self, holder: Option<Holder>) -> Duration {
        let free_in = holder.as_ref().and_then(|holder| holder.free_in);
        let term = holder.map(|holder| Term { leader: holder.owner, token: holder.token });
        self.terms.send_if_different(term);
        free_in.map_or(SLOW_POLL, |duration| duration.min(SLOW_POLL)) + Duration::from_millis(1)
    }
}
