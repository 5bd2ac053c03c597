//! The traits of a backend, for one member's connection. Each call becomes a request to the store.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use coordinator_backend_kit::{
    AssignmentRequests, CheckpointRequests, LeaseRequests, MemberRequests, RequestError as _,
    StoreInfo, check_batch, check_topic,
};
use coordinator_core::{
    Acquisition, BusError, Capabilities, Checkpoint, Claim, ClusterBus, Epoch, Eviction, Feed,
    FencingToken, Frame, Group, Guarantee, Guarantees, Heartbeat, HeartbeatOutcome, Holder,
    Incarnation, Join, Joined, Key, Keyspace, Leave, Load, LockCapabilities, MemberId,
    PlannerFence, Release, Renewal, Save, ShardId, Snapshot, Start, StoreId, StoredCheckpoint,
    StoredDocument, Swap, Swapped, Topic, Versions, async_trait,
};
use tokio::time::sleep;

use crate::connection::Connection;
use crate::faults::Failure;
use crate::feed::MemoryFeed;
use crate::notifier::Subject;
use crate::server::Server;
use crate::wait_for_turn::wait_for_turn;

impl LeaseRequests for Connection {
    type Error = Failure;

    async fn acquire(&self, claim: &Claim) -> Result<Acquisition, Failure> {
        let request = claim.clone();
        self.request(move |state| {
            let answer = state.acquire(&request);
            if let Ok(Acquisition::Granted(_)) = answer {
                state.notifier.notify(&Subject::Key(request.key));
            }
            answer
        })
        .await
    }

    async fn renew(&self, claim: &Claim, token: FencingToken) -> Result<Renewal, Failure> {
        let request = claim.clone();
        self.request(move |state| state.renew(&request, token))
            .await
    }

    async fn release(
        &self,
        claim: &Claim,
        token: FencingToken,
        next: Option<&MemberId>,
    ) -> Result<Release, Failure> {
        let (request, next) = (claim.clone(), next.cloned());
        self.request(move |state| {
            let answer = state.release(&request, token, next.as_ref());
            state.notifier.notify(&Subject::Key(request.key));
            Ok(answer)
        })
        .await
    }

    async fn holder(&self, key: &Key) -> Result<Option<Holder>, Failure> {
        let request = key.clone();
        self.request(move |state| Ok(state.data.holder(&request, state.now())))
            .await
    }

    async fn wait_turn(&self, claim: &Claim) -> Result<(), Failure> {
        self.wait_for_hint(wait_for_turn(self.server.clone(), claim.clone()))
            .await
    }

    async fn changed(&self, key: &Key) -> Result<(), Failure> {
        let subject = Subject::Key(key.clone());
        let notify = self.server.state.lock().notifier.get(subject);
        let change = async {
            let notified = notify.notified();
            let held_until = {
                let state = self.server.state.lock();
                state.held_until(key).map(|until| until.since(state.now()))
            };
            // An expiry sends no notification, so this side sleeps until the end of the lease.
            match held_until {
                Some(left) => tokio::select! {
                    biased;
                    () = notified => {}
                    () = sleep(left) => {}
                },
                None => notified.await,
            }
        };
        self.wait_for_hint(change).await
    }

    fn capabilities(&self) -> LockCapabilities {
        LockCapabilities::new().wakes().fair()
    }

    async fn holders(&self, prefix: &Key) -> Result<Option<BTreeMap<Key, Holder>>, Failure> {
        let prefix = prefix.clone();
        self.request(move |state| Ok(Some(state.data.holders(&prefix, state.now()))))
            .await
    }
}

impl MemberRequests for Connection {
    type Error = Failure;

    async fn join(&self, join: &Join) -> Result<Joined, Failure> {
        let request = join.clone();
        self.request(move |state| {
            let answer = state.join(&request);
            state.notifier.notify(&Subject::Group(request.group));
            answer
        })
        .await
    }

    async fn heartbeat(&self, heartbeat: &Heartbeat) -> Result<HeartbeatOutcome, Failure> {
        let request = heartbeat.clone();
        self.request(move |state| {
            let before = state.data.versions(&request.group);
            let answer = state.heartbeat(&request);
            if state.data.versions(&request.group) != before {
                state.notifier.notify(&Subject::Group(request.group));
            }
            Ok(answer)
        })
        .await
    }

    async fn leave(
        &self,
        group: &Group,
        id: &MemberId,
        incarnation: Incarnation,
    ) -> Result<Leave, Failure> {
        let (request, id) = (group.clone(), id.clone());
        self.request(move |state| {
            let answer = state.leave(&request, &id, incarnation);
            state.notifier.notify(&Subject::Group(request));
            Ok(answer)
        })
        .await
    }

    async fn evict(
        &self,
        group: &Group,
        id: &MemberId,
        incarnation: Incarnation,
    ) -> Result<Eviction, Failure> {
        let (request, id) = (group.clone(), id.clone());
        self.request(move |state| {
            let answer = state.evict(&request, &id, incarnation);
            state.notifier.notify(&Subject::Group(request));
            Ok(answer)
        })
        .await
    }

    async fn snapshot(&self, group: &Group) -> Result<Snapshot, Failure> {
        let request = group.clone();
        self.request(move |state| Ok(state.data.snapshot(&request, state.now())))
            .await
    }

    async fn changed(&self, group: &Group, known: Versions) -> Result<(), Failure> {
        let subject = Subject::Group(group.clone());
        let notify = self.server.state.lock().notifier.get(subject);
        let change = async {
            let notified = notify.notified();
            let versions = self.server.state.lock().data.versions(group);
            if versions == known {
                notified.await;
            }
        };
        self.wait_for_hint(change).await
    }
}

impl AssignmentRequests for Connection {
    type Error = Failure;

    async fn load(
        &self,
        group: &Group,
        keyspace: &Keyspace,
    ) -> Result<Option<StoredDocument>, Failure> {
        let request = (group.clone(), keyspace.clone());
        self.request(move |state| Ok(state.data.document(&request.0, &request.1)))
            .await
    }

    async fn lead(
        &self,
        group: &Group,
        keyspace: &Keyspace,
        token: FencingToken,
    ) -> Result<PlannerFence, Failure> {
        let request = (group.clone(), keyspace.clone());
        self.request(move |state| {
            let record = state.data.assignments.entry(request).or_default();
            Ok(record.lead(token))
        })
        .await
    }

    async fn swap(&self, swap: &Swap) -> Result<Swapped, Failure> {
        let request = swap.clone();
        self.request(move |state| {
            let answer = state.swap(&request);
            if let Ok(Swapped::Stored(_)) = answer {
                let keyspace = Subject::Keyspace(request.group.clone(), request.keyspace);
                state.notifier.notify(&keyspace);
                state.notifier.notify(&Subject::Group(request.group));
            }
            answer
        })
        .await
    }

    async fn changed(
        &self,
        group: &Group,
        keyspace: &Keyspace,
        known: Option<Epoch>,
    ) -> Result<(), Failure> {
        let subject = Subject::Keyspace(group.clone(), keyspace.clone());
        let notify = self.server.state.lock().notifier.get(subject);
        let change = async {
            let notified = notify.notified();
            let stored = self.server.state.lock().data.document(group, keyspace);
            if stored.map(|stored| stored.epoch) == known {
                notified.await;
            }
        };
        self.wait_for_hint(change).await
    }

    async fn keyspaces(&self, group: &Group) -> Result<Option<BTreeSet<Keyspace>>, Failure> {
        let group = group.clone();
        self.request(move |state| {
            let keys = state.data.assignments.keys().filter(|key| key.0 == group);
            Ok(Some(keys.map(|key| key.1.clone()).collect()))
        })
        .await
    }
}

impl CheckpointRequests for Connection {
    type Error = Failure;

    async fn load(
        &self,
        group: &Group,
        keyspace: &Keyspace,
        shard: ShardId,
        token: FencingToken,
    ) -> Result<Load, Failure> {
        let request = (group.clone(), keyspace.clone());
        self.request(move |state| Ok(state.load(&request.0, &request.1, shard, token)))
            .await
    }

    async fn save(&self, checkpoint: &Checkpoint) -> Result<Save, Failure> {
        let request = checkpoint.clone();
        self.request(move |state| Ok(state.save(&request))).await
    }

    async fn list(
        &self,
        group: &Group,
        keyspace: &Keyspace,
    ) -> Result<Option<BTreeMap<ShardId, StoredCheckpoint>>, Failure> {
        let key = |shard| (group.clone(), keyspace.clone(), ShardId::new(shard));
        let keys = key(0)..=key(u16::MAX);
        self.request(move |state| {
            let records = state.data.checkpoints.range(keys);
            let stored = records.filter_map(|(key, record)| Some((key.2, record.stored()?)));
            Ok(Some(stored.collect()))
        })
        .await
    }

    async fn replace(
        &self,
        group: &Group,
        keyspace: &Keyspace,
        shard: ShardId,
        new: &StoredCheckpoint,
    ) -> Result<Option<bool>, Failure> {
        let (key, new) = ((group.clone(), keyspace.clone(), shard), new.clone());
        self.request(move |state| {
            let record = state.data.checkpoints.entry(key).or_default();
            Ok(Some(record.replace(&new)))
        })
        .await
    }
}

#[async_trait]
impl ClusterBus for Connection {
    async fn publish(&self, batch: &[Frame]) -> Result<(), BusError> {
        let Some(first) = batch.first() else {
            return Ok(());
        };
        let limit = self.server.settings.payload_limit;
        check_batch(batch, limit.unwrap_or(usize::MAX))?;
        let failed = |failure: Failure| failure.into_bus_error("publish", &first.topic);
        self.check_running().await.map_err(failed)?;
        let delivery = self.link.draw_publish().map_err(failed)?;
        if !delivery.request_lost {
            self.server.bus.publish(batch, &self.link);
        }
        if delivery.request_lost || delivery.reply_lost {
            return Err(failed(self.reply_timeout().await));
        }
        Ok(())
    }

    async fn subscribe(&self, topics: &[Topic], start: Start) -> Result<Box<dyn Feed>, BusError> {
        start.must_be_now()?;
        let any = topics.first().cloned().unwrap_or(Topic::new("*"));
        for topic in topics {
            check_topic("subscribe to", topic)?;
        }
        let failed = |failure: Failure| failure.into_bus_error("subscribe to", &any);
        self.check_running().await.map_err(failed)?;
        if !self.link.passes_bus() {
            return Err(failed(Failure::Cut));
        }
        let topics = topics.iter().cloned().collect();
        let (link, process) = (self.link.clone(), &self.process.pause_switch);
        let (id, queue) = self.server.bus.subscribe(topics, link, process);
        Ok(Box::new(MemoryFeed::new(id, queue, self)))
    }

    fn capabilities(&self) -> Capabilities {
        match self.server.settings.payload_limit {
            Some(limit) => Capabilities::new().payload_limit(limit),
            None => Capabilities::new(),
        }
    }
}

impl StoreInfo for Server {
    fn id(&self) -> StoreId {
        self.settings.name.clone()
    }

    /// The guarantees of a store that lives in the memory of one process.
    fn guarantees(&self) -> Guarantees {
        let elsewhere = "use a store that runs outside of this process";
        Guarantees::unknown()
            .missing(
                Guarantee::SurvivesCrash,
                "everything is kept in the memory of this process",
                elsewhere,
            )
            .missing(
                Guarantee::SurvivesFailover,
                "there is one copy, in the memory of this process",
                elsewhere,
            )
            .missing(
                Guarantee::SeesDeadHolders,
                "a crashed member is not told from a silent one",
                elsewhere,
            )
            .given(Guarantee::NeverEvicts, "no lease is removed to make room")
    }

    fn max_ttl(&self) -> Duration {
        self.settings.max_ttl
    }
}
