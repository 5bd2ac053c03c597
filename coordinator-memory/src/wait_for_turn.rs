//! Waiting for a lease in the order of the claims.

use std::sync::Arc;

use coordinator_core::{Claim, Key};
use tokio::time::sleep;

use crate::server::Server;
use crate::wait_queues::Ticket;

/// Waits in the queue of the key until it is this claim's turn.
pub(crate) async fn wait_for_turn(server: Arc<Server>, claim: Claim) {
    let enqueued = {
        let mut state = server.state.lock();
        let (now, held_until) = (state.now(), state.held_until(&claim.key));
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
            // If the runtime is shutting down, it drops the new task at once. The yield lets it
            // drop this waiter too, which would otherwise start tasks for ever.
            tokio::task::yield_now().await;
        }
        tokio::select! {
            biased;
            () = enqueued.woken.notified() => break,
            () = enqueued.task_lost.notified() => {}
        }
    }
    // The caller has the turn now: it claims the lease, or the turn expires.
    guard.ticket = None;
}

/// A place in the wait queue, given up on drop.
struct QueueGuard {
    server: Arc<Server>,
    key: Key,
    ticket: Option<Ticket>,
}

impl Drop for QueueGuard {
    fn drop(&mut self) {
        if let Some(ticket) = self.ticket {
            let mut state = self.server.state.lock();
            state.wait_queues.leave(&self.key, ticket);
        }
    }
}

/// Serves the wait queue of one key while it has waiters: wakes the next one when the lease
/// expires, or when a turn is not taken. The task is not part of a member's process, so a paused
/// waiter delays nobody.
async fn run_queue_task(mut task: QueueTask) {
    loop {
        let (next, now) = {
            let (mut state, key) = (task.server.state.lock(), &task.key);
            let (now, held_until) = (state.now(), state.held_until(key));
            (state.wait_queues.poll(key, held_until, now), now)
        };
        let Some((at, recheck)) = next else {
            task.finished = true;
            return;
        };
        tokio::select! {
            biased;
            () = recheck.notified() => {}
            () = sleep(at.since(now)) => {}
        }
    }
}

/// The task of one wait queue. It runs on the async runtime of the first waiter, which may shut
/// down before the others do.
struct QueueTask {
    server: Arc<Server>,
    key: Key,
    finished: bool,
}

impl Drop for QueueTask {
    fn drop(&mut self) {
        if !self.finished {
            let mut state = self.server.state.lock();
            state.wait_queues.report_lost_task(&self.key);
        }
    }
}
