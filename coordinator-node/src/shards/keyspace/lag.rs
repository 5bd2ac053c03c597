//! Reports how far a keyspace's consumers are behind.
//!
//! A shard counts for as long as this node owns it, even if its work is stuck or keeps failing.

use std::any::{Any, TypeId};
use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU16;
use std::sync::{Arc, Weak};
use std::time::Duration;

use coordinator_backend_kit::Mutex;
use coordinator_core::{Epoch, Keyspace, ShardId};
use tokio::sync::Notify;

use super::consumer::{Consumer, Meter, Owned};
use crate::runtime::context::Context;
use crate::runtime::portable::sleep;

const REPORT_INTERVAL: Duration = Duration::from_secs(1);
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// Runs a [`Meter`] from the keyspace's first consumer on, until this node owns none of its shards.
pub(crate) struct LagReporter {
    context: Arc<Context>,
    keyspace: Keyspace,
    state: Mutex<State>,
    woken: Notify,
}

#[derive(Default)]
struct State {
    /// The number of leases on each shard. Every keyspace pays for this, so it is compact.
    leases: Vec<u16>,
    consumers: BTreeMap<(ShardId, Epoch), Weak<dyn Consumer>>,
    /// The types of consumer whose meter is running.
    metered: Vec<TypeId>,
}

impl LagReporter {
    pub(super) fn new(context: &Arc<Context>, keyspace: &Keyspace) -> Arc<Self> {
        Arc::new(Self {
            context: context.clone(),
            keyspace: keyspace.clone(),
            state: Mutex::default(),
            woken: Notify::new(),
        })
    }

    /// Counts a shard as owned until [`Self::released`].
    pub(super) fn granted(&self, shard: ShardId, count: NonZeroU16) {
        let leases = &mut self.state.lock().leases;
        leases.resize(leases.len().max(count.get().into()), 0);
        if let Some(leases) = leases.get_mut(usize::from(shard.get())) {
            *leases = leases.saturating_add(1);
        }
    }

    pub(super) fn released(&self, shard: ShardId) {
        if let Some(leases) = self.state.lock().leases.get_mut(usize::from(shard.get())) {
            *leases = leases.saturating_sub(1);
        }
    }

    /// Reports on a grant's consumer until the grant drops it.
    pub(super) fn insert(self: &Arc<Self>, grant: (ShardId, Epoch), consumer: &Arc<dyn Consumer>) {
        let kind = <dyn Any>::type_id(&**consumer);
        let mut state = self.state.lock();
        state.consumers.insert(grant, Arc::downgrade(consumer));
        if !state.metered.contains(&kind) {
            state.metered.push(kind);
            let meter = consumer.meter(&self.context, &self.keyspace);
            self.context.tasks.spawn_untracked(self.clone().run(kind, meter));
        }
        // An idle reporter must still forget the grants that have ended.
        self.wake();
    }

    /// Resumes the reports after a meter has found nothing to measure.
    pub(crate) fn wake(&self) {
        self.woken.notify_one();
    }

    async fn run(self: Arc<Self>, kind: TypeId, mut meter: Box<dyn Meter>) {
        let report = async {
            let mut warn_from = self.context.now();
            while let Some(shards) = self.owned(kind) {
                let is_busy = meter.measure(&shards).await;
                if self.context.now() >= warn_from && meter.warn(&shards).await {
                    warn_from = self.context.now() + WARNING_INTERVAL;
                }
                drop(shards);
                if !is_busy {
                    self.woken.notified().await;
                }
                sleep(REPORT_INTERVAL).await;
            }
        };
        self.context.stopping.run_until_cancelled(report).await;
        meter.clear();
    }

    /// Forgets the shards that have moved, and returns the others. If there are none, the meter for
    /// `kind` must stop.
    fn owned(&self, kind: TypeId) -> Option<Owned> {
        let State { leases, consumers, metered } = &mut *self.state.lock();
        consumers.retain(|_, consumer| consumer.strong_count() > 0);
        let started: BTreeSet<_> = consumers.keys().map(|(shard, _)| *shard).collect();
        let unstarted = leases
            .iter()
            .zip(0..=u16::MAX)
            .filter(|(leases, _)| **leases > 0)
            .map(|(_, shard)| ShardId::new(shard))
            .filter(|shard| !started.contains(shard));
        let shards: Vec<_> = consumers
            .iter()
            .filter_map(|((shard, _), consumer)| Some((*shard, Some(consumer.upgrade()?))))
            .chain(unstarted.map(|shard| (shard, None)))
            .collect();
        if shards.is_empty() {
            metered.retain(|other| *other != kind);
            return None;
        }
        Some(Owned(shards))
    }
}
