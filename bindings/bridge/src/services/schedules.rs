//! Runs one schedule, or one for each row of a user's table.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use coordinator_node::__private::{ScheduleSet, in_schedule_set, keyed_source, schedule_set};
use coordinator_node::{ItemConfig, Node, OwnedItem, RunError, WorkResult};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::rows::RowSource;
use super::work::Worker;
use crate::callbacks::Callbacks;
use crate::leases::Guard;
use crate::protocol::{Row, Schedule};
use crate::settings::configure;

/// The bridge ends a run's lease at its timeout, and the node waits for the work to stop (W11).
const UNLIMITED: Duration = Duration::from_secs(1_000_000_000);
const DEFAULT_REFRESH: Duration = Duration::from_secs(3);

pub(super) async fn run_one(
    node: &Node,
    options: Schedule,
    worker: Arc<Worker>,
) -> Result<(), RunError> {
    let schedule = build(node, options).stop_when(worker.service.clone().stop_signal());
    (schedule.run(move |run| worker.clone().run(Guard::Run(run)))).await
}

pub(super) async fn run_set(
    node: &Node,
    options: Schedule,
    worker: Arc<Worker>,
    callbacks: Arc<Callbacks>,
) -> Result<(), RunError> {
    let (set, service) = (
        schedule_set(node, options.name.clone()),
        worker.service.clone(),
    );
    let refresh = (options.refresh_every).map_or(DEFAULT_REFRESH, Duration::from);
    // An idle schedule has no state that would be worth waiting for a member's restart.
    let config = ItemConfig::new(set.item_set()).grace_period(Duration::ZERO);
    let source = Arc::new(RowSource {
        set: set.clone(),
        callbacks,
        service: service.id,
        problems: Mutex::default(),
    });
    let rows = Arc::new(RowRunner {
        node: node.clone(),
        set,
        options,
        worker,
        running: watch::Sender::new(()),
    });
    let source = keyed_source((move || source.items()).into(), Row::name_in);
    let items = node.items(config.refresh_every(refresh), source);
    let runner = rows.clone();
    let result = tokio::select! {
        biased;
        () = service.stop_signal() => Ok(()),
        result = items.run(move |item| runner.run(item)) => result,
    };
    rows.running.closed().await;
    result
}

struct RowRunner {
    node: Node,
    set: ScheduleSet,
    options: Schedule,
    worker: Arc<Worker>,
    /// Has a receiver for each schedule that hasn't ended.
    running: watch::Sender<()>,
}

impl RowRunner {
    /// Runs a row's schedule while this member owns its item. A run in progress outlives the item, so
    /// that an edit or a rebalance doesn't interrupt it. Its own lease keeps the next owner waiting.
    async fn run(self: Arc<Self>, item: OwnedItem) -> WorkResult {
        let row = Row::from_item(item.name()).ok_or("the item doesn't describe a schedule")?;
        let options = Schedule {
            name: self.set.schedule_name(&row.name),
            cron: row.cron,
            time_zone: row.time_zone.or_else(|| self.options.time_zone.clone()),
            ..self.options.clone()
        };
        let (worker, unassigned) = (self.worker.named(&row.name), CancellationToken::new());
        let _stop_on_drop = unassigned.clone().drop_guard();
        let stop = unassigned.run_until_cancelled_owned(worker.service.clone().stop_signal());
        let schedule = in_schedule_set(build(&self.node, options)).stop_when(async {
            stop.await;
        });
        let running = self.running.subscribe();
        let task = tokio::spawn(async move {
            let _running = running;
            (schedule.run(move |run| worker.clone().run(Guard::Run(run)))).await
        });
        match item.until_drain(task).await {
            Some(ended) => Ok(ended??),
            None => Ok(()),
        }
    }
}

fn build(node: &Node, options: Schedule) -> coordinator_node::Schedule {
    // The host's work can't pause, and a run that loses its lease isn't repeated (P17).
    let schedule = node.schedule(options.name, options.cron);
    configure!(
        schedule.survive_restarts().timeout_grace(UNLIMITED), options,
        time_zone, timeout, skip_after, jitter, retries, retry_delay, description, keep_runs,
        finish_timeout;
        retry_interrupted, retry_unknown, spread
    )
}
