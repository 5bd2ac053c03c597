//! Work that needs locks and the bus after its node has begun to shut down.

use std::time::Duration;

use coordinator_node::{AcquireError, BusError, Topic};
use rand::RngExt;
use tokio::time::{sleep, timeout};

use super::super::bounds::{SAMPLE_INTERVAL, Timing};
use super::super::observation::{Call, Observation};
use super::super::resource::Resources;
use super::ProcessContext;
use super::orders::write_under_lock;

const RECEIPTS: Topic<String> = Topic::new("receipts");

/// A request that is in flight when the shutdown begins, and holds the drain open. Some requests
/// take too long, and some outlast the bound of a shutdown.
pub(super) async fn last_request(
    mut context: ProcessContext,
    timing: &Timing,
    resources: &Resources,
) {
    if context.random.random_bool(0.5) {
        return;
    }
    let Ok(guard) = context.node.hold_drain("request") else {
        return;
    };
    let (observer, process) = (context.observer.clone(), context.process);
    observer.see(Observation::HoldsDrain(process, true));
    context.node.draining().await;
    sleep(context.span(timing.drain.mul_f64(1.2))).await;
    finish_job(&context, timing.drain, resources, || true).await;
    if context.random.random_bool(0.2) {
        // The guard is never dropped in time, so only the deadline can end the shutdown.
        context.node.shutdown().await.ok();
        sleep(SAMPLE_INTERVAL).await;
    }
    observer.see(Observation::HoldsDrain(process, false));
    drop(guard);
}

/// Takes a lock and publishes a message. `keeps_drain` says whether the caller still keeps the
/// drain open. Failures that faults cause are not reported.
pub(super) async fn finish_job(
    context: &ProcessContext,
    max_wait: Duration,
    resources: &Resources,
    keeps_drain: impl Fn() -> bool,
) {
    let report = |call, rejected| {
        if keeps_drain() {
            let process = context.process;
            context.observer.see(Observation::DrainCall {
                process,
                call,
                rejected,
            });
        }
    };
    match timeout(
        max_wait,
        write_under_lock(context, "order/shared", resources),
    )
    .await
    {
        Ok(Ok(_)) => report(Call::Lock, false),
        Ok(Err(AcquireError::ShuttingDown { .. })) => report(Call::Lock, true),
        Ok(Err(_)) | Err(_) => {}
    }
    match timeout(
        max_wait,
        context.node.bus().publish(&RECEIPTS, &String::new()),
    )
    .await
    {
        Ok(Ok(())) => report(Call::Publish, false),
        Ok(Err(BusError::Rejected { .. })) => report(Call::Publish, true),
        Ok(Err(_)) | Err(_) => {}
    }
}
