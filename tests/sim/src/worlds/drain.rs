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

/// Simulates an in-flight request that delays shutdown. Some requests exceed the drain timeout, and
/// some are still running when shutdown returns.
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
    observer.observe(Observation::HoldsDrain(process, true));
    context.node.draining().await;
    sleep(context.random_duration(timing.drain.mul_f64(1.2))).await;
    finish_job(&context, timing.drain, resources, || true).await;
    if context.random.random_bool(0.2) {
        // Hold the guard throughout, so that the shutdown can only finish by timing out.
        context.node.shutdown().await.ok();
        sleep(SAMPLE_INTERVAL).await;
    }
    observer.observe(Observation::HoldsDrain(process, false));
    drop(guard);
}

/// Acquires a lock and publishes a message. `keeps_drain` returns whether the caller is still
/// holding the drain open. Failures caused by faults are ignored.
pub(super) async fn finish_job(
    context: &ProcessContext,
    max_wait: Duration,
    resources: &Resources,
    keeps_drain: impl Fn() -> bool,
) {
    let report = |call, rejected| {
        if keeps_drain() {
            let process = context.process;
            context.observer.observe(Observation::DrainCall { process, call, rejected });
        }
    };
    match timeout(max_wait, write_under_lock(context, "order/shared", resources)).await {
        Ok(Ok(_)) => report(Call::Lock, false),
        Ok(Err(AcquireError::ShuttingDown { .. })) => report(Call::Lock, true),
        Ok(Err(_)) | Err(_) => {}
    }
    match timeout(max_wait, context.node.bus().publish(&RECEIPTS, &String::new())).await {
        Ok(Ok(())) => report(Call::Publish, false),
        Ok(Err(BusError::Rejected { .. })) => report(Call::Publish, true),
        Ok(Err(_)) | Err(_) => {}
    }
}
