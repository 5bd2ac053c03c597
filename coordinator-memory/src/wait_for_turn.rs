//! First-come, first-served waiting for a lease.

use std::sync::Arc;

use coordinator_core::{Claim, Key};
use tokio::time::sleep;

use crate::server::Server;
use crate::wait_queues::{NextPoll, Ticket};

/// Waits in the key's queue until it is this claim's turn.
pub(crate) async fn wait_for_turn(server: Arc<Server>, claim: Claim) {
    let enqueued = {
        let mut state = server.state.lock();
        let now = state.now();
        let held_until = state.held_until(&claim.key);
        state.wait_queues.enqueue(&claim, held_until, now)
    };
    let Some(enqueued) = enqueued else {
        return;
    };

    let mut guard = QueueGuard {
        server: server.clone(),
        key: claim.key.clone(),
        ticket: Some(enqueued.ticket),
    };
    loop {
        if server.state.lock().wait_queues.claim_task(&claim.key) {
            drop(tokio::spawn(run_queue_task(QueueTask {
                server: server.clone(),
                key: claim.key.clone(),
                finished: false,
            })));
            // A runtime that is shutting down drops the new task immediately. Yield so that the
            // runtime can drop this waiter too. Otherwise, we would respawn the task forever.
            tokio::task::yield_now().await;
        }
        tokio::select! {
            biased;
            () = enqueued.woken.notified() => break,
            () = enqueued.task_lost.notified() => {}
        }
    }
    // The lease is now reserved for the caller. The reservation expires if it isn't used.
    guard.ticket = None;
}

/// Leaves the wait queue on drop.
struct QueueGuard {
    server: Arc<Server>,
    key: Key,
    ticket: Option<Ticket>,
}

impl Drop for QueueGuard {
    fn drop(&mut self) {
        if let Some(ticket) = self.ticket {
            self.server.state.lock().wait_queues.leave(&self.key, ticket);
        }
    }
}

/// Wakes the next waiter whenever the lease or an unused reservation expires, until the queue is
/// empty. This runs outside any member's process, so pausing a waiter doesn't stall the queue.
async fn run_queue_task(mut task: QueueTask) {
    loop {
        let (next_poll, now) = {
            let mut state = task.server.state.lock();
            let now = state.now();
            let held_until = state.held_until(&task.key);
            (state.wait_queues.poll(&task.key, held_until, now), now)
        };
        let Some(NextPoll { deadline, recheck }) = next_poll else {
            task.finished = true;
            return;
        };
        tokio::select! {
            biased;
            () = recheck.notified() => {}
            () = sleep(deadline.since(now)) => {}
        }
    }
}

/// A wait queue's background task. It runs on the first waiter's runtime, which may shut down while
/// others are still waiting.
struct QueueTask {
    server: Arc<Server>,
    key: Key,
    finished: bool,
}

impl Drop for QueueTask {
    fn drop(&mut self) {
        if !self.finished {
            self.server.state.lock().wait_queues.report_lost_task(&self.key);
        }
    }
}
