//! Divides the connections among statements. Routine ones can't delay renewals (P26), and writes
//! leave a connection for asking the server about those that have stalled (P27).

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::Access;

tokio::task_local! {
    static PRIORITY: Priority;
}

/// Determines which connections a statement may use.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Priority {
    /// Always leaves one connection free.
    Routine,
    /// A routine write that is large or may wait for an application's transaction.
    Slow,
    /// A slow write that is sure to wait. It leaves the routine permits alone, or it would hold up
    /// every other request (F3).
    Blocked,
    /// For renewals and heartbeats, and for the checks that they wait for.
    Urgent,
}

impl Priority {
    /// Applies this priority to every statement that `request` runs, but not to tasks it spawns.
    pub(crate) fn scope<F: Future>(self, request: F) -> impl Future<Output = F::Output> {
        PRIORITY.scope(self, request)
    }

    pub(crate) fn current() -> Self {
        PRIORITY.try_with(|priority| *priority).unwrap_or(Self::Routine)
    }
}

pub(super) struct Limits {
    pub(super) max_connections: usize,
    /// At least two, so that a blocked write never delays a renewal (F3).
    pub(super) max_writes: usize,
    pub(super) connections: Arc<Semaphore>,
    writes: Arc<Semaphore>,
    routine: Arc<Semaphore>,
    routine_writes: Arc<Semaphore>,
    slow_writes: Arc<Semaphore>,
    /// Lets one probe exceed a limit of two connections while both are writing.
    extra: Arc<Semaphore>,
}

/// Allows one statement to run.
pub(super) struct Permits {
    pub(super) session: SessionPermits,
    /// Whether the connection exceeds the limit, and must be closed after the statement.
    pub(super) is_extra: bool,
    _routine: [Option<OwnedSemaphorePermit>; 3],
}

/// The permits that a write needs for as long as the server is running it.
pub(super) type SessionPermits = Arc<[Option<OwnedSemaphorePermit>; 2]>;

impl Limits {
    pub(super) fn new(max_connections: usize) -> Self {
        let semaphore = |permits| Arc::new(Semaphore::new(permits));
        let max_writes = (max_connections - 1).max(2);
        Self {
            max_connections,
            max_writes,
            connections: semaphore(max_connections),
            writes: semaphore(max_writes),
            routine: semaphore(max_connections - 1),
            routine_writes: semaphore(max_writes - 1),
            slow_writes: semaphore(max_writes - 1),
            extra: semaphore(1),
        }
    }

    /// Routine statements queue for their own permits first, so few are ever ahead of an urgent one.
    pub(super) async fn acquire(&self, priority: Priority, access: Access) -> Permits {
        let is_write = access == Access::Write;
        let is_routine = matches!(priority, Priority::Routine | Priority::Slow);
        let is_slow = matches!(priority, Priority::Slow | Priority::Blocked);
        let routine = [
            acquire_if(is_slow, &self.slow_writes).await,
            acquire_if(is_routine && is_write, &self.routine_writes).await,
            acquire_if(is_routine, &self.routine).await,
        ];
        let session = [
            acquire_if(is_write, &self.writes).await,
            self.connections.clone().acquire_owned().await.ok(),
        ];
        Permits { session: Arc::new(session), is_extra: false, _routine: routine }
    }

    /// Admits a read that asks about unanswered writes, so it must never wait for them.
    pub(super) async fn acquire_for_probe(&self) -> Permits {
        if self.connections_without_writes() > 0 {
            return self.acquire(Priority::Urgent, Access::Read).await;
        }
        Permits {
            session: Arc::new([None, self.extra.clone().acquire_owned().await.ok()]),
            is_extra: true,
            _routine: [None, None, None],
        }
    }

    pub(super) fn connections_without_writes(&self) -> usize {
        self.max_connections - (self.max_writes - self.writes.available_permits())
    }
}

async fn acquire_if(is_needed: bool, semaphore: &Arc<Semaphore>) -> Option<OwnedSemaphorePermit> {
    if !is_needed {
        return None;
    }
    semaphore.clone().acquire_owned().await.ok()
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    /// F3.
    #[test]
    fn blocked_writes_leave_room_for_reads_and_renewals() {
        for max_connections in [2, 4] {
            let limits = Limits::new(max_connections);
            let admit = |priority, access| limits.acquire(priority, access).now_or_never();
            let blocked: Vec<_> =
                std::iter::from_fn(|| admit(Priority::Blocked, Access::Write)).collect();
            assert!(!blocked.is_empty());
            assert!(admit(Priority::Routine, Access::Read).is_some());
            assert!(admit(Priority::Routine, Access::Write).is_some());
            assert!(admit(Priority::Urgent, Access::Write).is_some());
        }
    }
}
