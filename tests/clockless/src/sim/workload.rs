//! The application that each simulated process runs.

use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

use coordinator_backend_kit::Mutex;
use coordinator_core::{Backend, Checkpoint, FencingToken, Position, Save, ShardId};
use coordinator_node::{AcquireError, Leadership, Node, OwnedShard, ShardConfig, WorkResult};
use futures_util::future::join_all;
use rand::RngExt;
use rand::rngs::StdRng;
use tokio::time::{Instant, sleep, timeout};

use super::ledger::{Ledger, Progress, Resource};
use super::scenario::{GROUP, KEYSPACE, SHARDS, Workload, pick, up_to};

/// One name is contended. The others are idle for long enough to be cleaned up.
const LOCKS: [&str; 8] = ["hot", "hot", "hot", "hot", "hot", "a", "b", "c"];

pub(super) struct Application {
    pub(super) host: usize,
    pub(super) node: Node,
    pub(super) backend: Backend,
    pub(super) ledger: Arc<Ledger>,
    pub(super) random: Mutex<StdRng>,
    /// The shard grants that haven't been used for a stale save yet.
    pub(super) grants: Mutex<Vec<(ShardId, FencingToken)>>,
}

impl Application {
    /// Runs until the node shuts down.
    pub(super) async fn run(self: Arc<Self>) {
        let workloads = self.ledger.scenario.workloads.iter();
        join_all(workloads.map(|it| self.clone().repeat(*it))).await;
    }

    async fn repeat(self: Arc<Self>, workload: Workload) {
        while !self.node.health().draining {
            match workload {
                Workload::Election => Box::pin(self.lead()).await,
                Workload::Locks => self.check(Box::pin(self.lock()).await),
                Workload::Semaphore => self.check(Box::pin(self.take_permit()).await),
                Workload::Shards => Box::pin(self.serve()).await,
            }
            sleep(self.ttls(2)).await;
        }
    }

    async fn lead(self: &Arc<Self>) {
        let this = self.clone();
        let election = self.node.election(Resource::ELECTION);
        self.check(election.run(move |term| this.clone().run_term(term)).await);
    }

    async fn run_term(self: Arc<Self>, term: Leadership) -> WorkResult {
        if let Some(hold) = self.ledger.begin(self.host, Resource::Leadership, term.view()) {
            while term.tick(self.ledger.scenario.ttl).await && !self.chance(0.1) {
                hold.worked();
            }
        }
        Ok(())
    }

    async fn lock(&self) -> Result<(), AcquireError> {
        let name = pick(&mut self.random.lock(), &LOCKS);
        let lock = self.node.lock(name);
        if let Some(guard) = self.acquire(lock.try_acquire(), lock.acquire()).await?
            && let Some(hold) = self.ledger.begin(self.host, Resource::Lock(name), guard.view())
        {
            hold.worked();
            let _finished = guard.until_drain(sleep(self.ttls(1))).await;
        }
        Ok(())
    }

    async fn take_permit(&self) -> Result<(), AcquireError> {
        let pool = self.node.semaphore(Resource::SEMAPHORE, 2);
        if let Some(permit) = self.acquire(pool.try_acquire(), pool.acquire()).await?
            && let Some(hold) =
                self.ledger.begin(self.host, Resource::Permit(permit.slot()), permit.view())
        {
            hold.worked();
            let _finished = permit.until_drain(sleep(self.ttls(2))).await;
        }
        Ok(())
    }

    /// Makes one of the two calls, and cancels it if it takes too long.
    async fn acquire<G>(
        &self,
        once: impl Future<Output = Result<Option<G>, AcquireError>>,
        waiting: impl Future<Output = Result<G, AcquireError>>,
    ) -> Result<Option<G>, AcquireError> {
        let limit = self.ledger.scenario.ttl / 4 + self.ttls(4);
        if self.chance(0.7) {
            return timeout(limit, waiting).await.ok().transpose();
        }
        self.ledger.count("call: try_acquire", 1);
        match timeout(limit, once).await {
            Ok(result @ (Ok(_) | Err(AcquireError::Rejected { .. }))) => result,
            // A single attempt may fail during an outage or a quarantine.
            Ok(Err(_)) | Err(_) => Ok(None),
        }
    }

    async fn serve(self: &Arc<Self>) {
        let (this, ttl) = (self.clone(), self.ledger.scenario.ttl);
        let config = ShardConfig::new(KEYSPACE, SHARDS)
            .drain_timeout(ttl)
            .grace_period(ttl)
            .restart_after(ttl / 4)
            .restart_at_most(ttl);
        let served = self.node.sharding(config).run(move |shard| this.clone().run_shard(shard));
        tokio::select! {
            biased;
            result = served => self.check(result),
            () = self.send_stale_saves() => {}
        }
    }

    async fn run_shard(self: Arc<Self>, shard: OwnedShard) -> WorkResult {
        let (ledger, id, token) = (&self.ledger, shard.id(), shard.token()?);
        let Some(hold) = ledger.begin(self.host, Resource::Shard(id), shard.view()) else {
            return Ok(());
        };
        self.grants.lock().push((id, token));
        let (before, sent) = (ledger.progress(id), Instant::now());
        let mut position: u64 = shard.load().await?.unwrap_or_default();
        ledger.confirm(id, before, Progress { token, position, sent });
        // Frequent saves would reveal data loss before the rules under test have to.
        let rate = pick(&mut self.random.lock(), &[0.0, 0.3, 1.0]);
        while shard.tick(ledger.scenario.ttl).await {
            hold.worked();
            if !self.chance(rate) {
                continue;
            }
            position += 1;
            let (before, sent) = (ledger.progress(id), Instant::now());
            shard.save(position).await?;
            ledger.confirm(id, before, Progress { token, position, sent });
        }
        Ok(())
    }

    /// Saves with superseded tokens. A node never does that, so this calls the backend directly.
    async fn send_stale_saves(&self) {
        let ledger = &self.ledger;
        let is_stale = |it: &mut (ShardId, FencingToken)| {
            ledger.progress(it.0).is_some_and(|newest| newest.token > it.1)
        };
        while let Some(store) = &self.backend.checkpoints {
            sleep(self.ttls(2)).await;
            let Some((id, token)) = self.grants.lock().extract_if(.., is_stale).next() else {
                continue;
            };
            let (before, sent) = (ledger.progress(id), Instant::now());
            // After data loss, the save may succeed. A high position keeps later loads valid.
            let position = before.map_or(0, |it| it.position) + 1_000;
            let text = Position::new(position.to_string());
            let stale = Checkpoint::new(GROUP.into(), KEYSPACE.into(), id, token, text);
            match store.save(&stale.number(1_000)).await {
                Ok(Save::Saved) => {
                    ledger.check_fence(id, before, Progress { token, position, sent });
                }
                Ok(Save::Fenced { .. }) => ledger.count("checkpoint: stale save fenced", 1),
                Ok(Save::Superseded) | Err(_) => {}
            }
        }
    }

    fn check(&self, result: Result<(), impl Debug>) {
        if let Err(error) = result
            && !self.node.health().draining
        {
            self.ledger.violate("NO-STRAY-ERROR", format_args!("{error:?}"));
        }
    }

    /// Returns a random duration of up to `count` TTLs.
    fn ttls(&self, count: u32) -> Duration {
        up_to(&mut self.random.lock(), self.ledger.scenario.ttl * count)
    }

    fn chance(&self, probability: f64) -> bool {
        self.random.lock().random_bool(probability)
    }
}
