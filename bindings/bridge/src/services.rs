//! Elections, schedules, shards and items whose work runs in the host.

use std::sync::Arc;
use std::time::Duration;

use coordinator_node::{
    DEFAULT_SHARDS, ElectionConfig, ItemConfig, ItemSource, Node, RunError, ShardConfig,
};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::callbacks::Callbacks;
use crate::leases::{Guard, Leases};
use crate::protocol::{Election, Items, Schedule, Seconds, Service, Shards, configure};
use crate::table::Handle;

pub(crate) struct Runner {
    pub(crate) id: Handle,
    pub(crate) node: Node,
    pub(crate) leases: Arc<Leases>,
    pub(crate) callbacks: Arc<Callbacks>,
    pub(crate) canceled: CancellationToken,
}

impl Runner {
    pub(crate) async fn run(self, service: Service) -> Result<(), RunError> {
        match service {
            Service::Election(options) => self.election(options).await,
            Service::Schedule(options) => self.schedule(options).await,
            Service::Shards(options) => self.shards(options).await,
            Service::Items(options) => self.items(options).await,
        }
    }

    async fn election(self, options: Election) -> Result<(), RunError> {
        let drain_timeout = self.drain_timeout(options.drain_timeout);
        let config = ElectionConfig::new(options.name);
        let config = configure!(
            config, options, ttl, priority, drain_timeout, stall_limit; survive_restarts
        );
        let (cool_down, election) = (config.cool_down, self.node.election(config));
        loop {
            let work = |term| {
                self.leases
                    .clone()
                    .work(self.id, Guard::Term(term), drain_timeout)
            };
            match election.run(work).await {
                // The node has logged the failure. Giving up would leave the fleet without a
                // leader once every member had failed once.
                Err(RunError::Work { .. }) => timeout(cool_down, self.node.draining()).await.ok(),
                ended => return ended,
            };
        }
    }

    async fn schedule(self, options: Schedule) -> Result<(), RunError> {
        // The host's work can't pause, and a run that loses its lease isn't repeated (P17).
        let schedule = self.node.schedule(options.name, options.cron);
        let schedule = configure!(
            schedule.survive_restarts(), options,
            time_zone, timeout, skip_after, jitter, retries, retry_delay;
            retry_interrupted, retry_unknown, spread
        );
        let drain_timeout = self.leases.drain_timeout();
        let work = move |run| {
            self.leases
                .clone()
                .work(self.id, Guard::Run(run), drain_timeout)
        };
        schedule
            .stop_when(self.canceled.cancelled_owned())
            .run(work)
            .await
    }

    async fn shards(self, options: Shards) -> Result<(), RunError> {
        let drain_timeout = self.drain_timeout(options.drain_timeout);
        let config = ShardConfig::new(options.name, options.count.unwrap_or(DEFAULT_SHARDS))
            .drain_timeout(drain_timeout);
        let config = configure!(config, options, grace_period, stall_limit);
        let work = move |shard| {
            self.leases
                .work(self.id, Guard::Shard(shard), drain_timeout)
        };
        self.node.sharding(config).run(work).await
    }

    async fn items(self, options: Items) -> Result<(), RunError> {
        let drain_timeout = self.drain_timeout(options.drain_timeout);
        let config = ItemConfig::new(options.name).drain_timeout(drain_timeout);
        let config = configure!(config, options, refresh_every, grace_period, stall_limit);
        let ask = move || {
            self.callbacks
                .ask::<Vec<String>>(self.id, "a list of strings")
        };
        let source = options.names.map_or_else(|| ask.into(), ItemSource::from);
        let work = move |item| self.leases.work(self.id, Guard::Item(item), drain_timeout);
        self.node.items(config, source).run(work).await
    }

    /// Returns the service's own drain timeout, or else the node's.
    fn drain_timeout(&self, own: Option<Seconds>) -> Duration {
        own.map_or_else(|| self.leases.drain_timeout(), Duration::from)
    }
}
