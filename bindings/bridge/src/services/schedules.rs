//! Runs one schedule, or one for each row of a user's table.

use std::sync::Arc;
use std::time::Duration;

use coordinator_node::{BoxError, Node, RunError};

use super::slots::Slots;
use super::work::Worker;
use crate::callbacks::Callbacks;
use crate::leases::Guard;
use crate::protocol::{Row, Schedule};
use crate::settings::configure;

/// The bridge ends a run's lease at its timeout, and the node waits for the work to stop (W11).
const UNLIMITED: Duration = Duration::from_secs(1_000_000_000);

/// Applies the options that a schedule and a set have in common.
macro_rules! configure_runs {
    ($builder:expr, $options:expr) => {
        // The host's work can't pause, and a run that loses its lease isn't repeated (P17).
        configure!(
            $builder.survive_restarts().timeout_grace(UNLIMITED), $options,
            time_zone, timeout, skip_after, jitter, retries, retry_delay, description, keep_runs,
            finish_timeout;
            retry_interrupted, retry_unknown
        )
    };
}

pub(super) async fn run_one(
    node: &Node,
    options: Schedule,
    worker: Arc<Worker>,
) -> Result<(), RunError> {
    let schedule = node.schedule(options.name, options.cron);
    let schedule = configure!(schedule, options, ; spread);
    configure_runs!(schedule, options)
        .stop_when(worker.service.clone().stop_signal())
        .run(move |run| worker.clone().run(Guard::Run(run)))
        .await
}

pub(super) async fn run_set(
    node: &Node,
    options: Schedule,
    worker: Arc<Worker>,
    callbacks: Arc<Callbacks>,
) -> Result<(), RunError> {
    let service = worker.service.id;
    let source = move || async move {
        let rows: Vec<Row> = callbacks.ask(service, "a list of schedules").await?;
        let schedules: Vec<_> =
            rows.into_iter().map(|row| (row.name, row.cron, row.time_zone)).collect();
        Ok::<_, BoxError>(schedules)
    };
    let slots =
        options.concurrency.map(|limit| Arc::new(Slots::new(worker.service.clone(), limit)));
    let mut set =
        configure!(node.schedules(options.name, source), options, refresh_every, keep_removed);
    if let Some(limit) = options.concurrency {
        set = set.concurrency(limit.get());
    }
    configure_runs!(set, options)
        .stop_when(worker.service.clone().stop_signal())
        .run(move |run| worker.named(&run.name, slots.clone()).run(Guard::Run(run)))
        .await
}
