//! Short-lived locks with many different names, which exercise record cleanup in the store.

use std::time::Duration;

use coordinator_node::LockConfig;
use coordinator_node::core::Key;
use rand::RngExt;
use tokio::time::{sleep, timeout};

use super::super::resource::{Actor, Resources};
use super::super::state::{HeldName, HoldId, HoldKind};
use super::ProcessContext;

/// A write that can be replayed after the lock is released.
pub(super) struct Write {
    hold: HoldId,
    what: HeldName,
    token: u64,
}

impl Write {
    fn send(&self, context: &ProcessContext, resources: &Resources, trusted: bool) {
        let actor = Actor {
            observer: &context.observer,
            hold: self.hold,
            what: &self.what,
            token: self.token,
            trusted,
        };
        // The invariants check whether a rejection is correct.
        resources.write(actor).ok();
    }
}

/// Repeatedly acquires locks with either a shared or a unique name until the node drains. Each
/// write is replayed after the lock is released, to simulate a delayed request.
pub(super) async fn lock_orders(mut context: ProcessContext, ttl: Duration, resources: &Resources) {
    let draining = context.node.draining();
    let work = async {
        let mut delayed: Option<Write> = None;
        for number in 0..=u64::MAX {
            sleep(context.random_duration(ttl * 2)).await;
            if let Some(write) = delayed.take() {
                write.send(&context, resources, false);
            }
            let name = if context.random.random_bool(0.8) {
                "order/shared".into()
            } else {
                format!("order/{}/{number}", context.process)
            };
            let written = timeout(ttl, write_under_lock(&context, &name, resources)).await;
            delayed = written.ok().and_then(Result::ok).flatten();
        }
    };
    tokio::select! {
        biased;
        () = draining => {}
        () = work => {}
    }
}

/// Acquires a lock and performs one write. Returns `None` if the lock was lost before the write.
pub(super) async fn write_under_lock(
    context: &ProcessContext,
    name: &str,
    resources: &Resources,
) -> Result<Option<Write>, coordinator_node::AcquireError> {
    let guard = context.node.lock(LockConfig::new(name)).acquire().await?;
    let kind = HoldKind::Lease(Key::scoped(&context.group, "lock", name));
    let (what, process) = (context.what(name), context.process);
    let begun = context.observer.begins(process, &what, kind, guard.view());
    let (Some(reporter), Ok(token)) = (begun, guard.token()) else {
        return Ok(None);
    };
    let write = Write { hold: reporter.hold(), what, token: token.get() };
    write.send(context, resources, true);
    Ok(Some(write))
}
