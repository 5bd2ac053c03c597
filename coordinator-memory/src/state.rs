//! The state of the store, and the requests on it.

use std::time::Duration;

use coordinator_core::rules::RequestContext;
use coordinator_core::{
    Acquisition, Checkpoint, Claim, EndReason, Eviction, FencingToken, Group, Heartbeat,
    HeartbeatOutcome, Incarnation, Join, Joined, Key, Keyspace, Leave, Load, MemberId, MemoryId,
    Moment, Release, Renewal, Save, ShardId, Swap, Swapped,
};

use crate::faults::Failure;
use crate::history::{Entry, Event, History};
use crate::notifier::Notifier;
use crate::observe::{Observed, Observer};
use crate::store_data::StoreData;
use crate::time::WallClock;
use crate::wait_queues::WaitQueues;

/// The least time that a restart takes.
const RESTART_TIME: Duration = Duration::from_millis(1);

/// The state of the store.
#[derive(Debug)]
pub(crate) struct State {
    pub(crate) clock: WallClock,
    pub(crate) max_ttl: Duration,
    pub(crate) memory: MemoryId,
    memory_count: u64,
    /// The end of the quarantine in true time, so that setting the wall clock does not shorten it.
    quarantine_ends: Duration,
    pub(crate) data: StoreData,
    pub(crate) wait_queues: WaitQueues,
    pub(crate) notifier: Notifier,
    pub(crate) history: History,
    observer: Option<Observer>,
}

impl State {
    pub(crate) fn new(max_ttl: Duration, history: usize, observer: Option<Observer>) -> Self {
        Self {
            clock: WallClock::new(),
            max_ttl,
            memory: memory_id(1),
            memory_count: 1,
            quarantine_ends: Duration::ZERO,
            data: StoreData::default(),
            wait_queues: WaitQueues::default(),
            notifier: Notifier::default(),
            history: History::new(history),
            observer,
        }
    }

    pub(crate) fn now(&self) -> Moment {
        self.clock.now()
    }

    /// How long the quarantine still lasts.
    pub(crate) fn quarantine(&self) -> Option<Duration> {
        let left = self.quarantine_ends.saturating_sub(self.clock.elapsed());
        (!left.is_zero()).then_some(left)
    }

    pub(crate) fn context(&self) -> RequestContext {
        RequestContext {
            now: self.now(),
            max_ttl: self.max_ttl,
            quarantine: self.quarantine(),
        }
    }

    /// Replaces the data after a loss of memory. The store grants nothing for one `max_ttl`, unless
    /// `trusted` says that nobody holds a forgotten lease (I2, I5).
    pub(crate) fn replace_data(&mut self, data: StoreData, trusted: bool) {
        // Even if a test's time stands still, the wall clock moves on, so that numbers which start
        // at the clock rise.
        self.clock.step_forward(RESTART_TIME);
        let former = std::mem::replace(&mut self.data, data);
        self.data.succeed(&former, self.now());
        self.wait_queues.clear_turns();
        self.memory_count += 1;
        self.memory = memory_id(self.memory_count);
        if !trusted {
            self.quarantine_ends = self.clock.elapsed() + self.max_ttl;
        }
        self.record(Event::MemoryLost {
            memory: self.memory.clone(),
        });
    }

    pub(crate) fn record(&mut self, event: Event) {
        let at = self.clock.elapsed();
        let entry = Entry { at, event };
        if let Some(Observer(observe)) = &self.observer {
            observe(&Observed::new(&entry, &self.data, self.clock.now()));
        }
        if entry.event.is_kept() {
            self.history.record(entry);
        }
    }

    /// Records an event that only observers see. Without an observer it is not even built.
    fn notify_observer(&mut self, event: impl FnOnce() -> Event) {
        if self.observer.is_some() {
            self.record(event());
        }
    }

    pub(crate) fn acquire(&mut self, claim: &Claim) -> Result<Acquisition, Failure> {
        let context = self.context();
        let before = self.data.holder(&claim.key, context.now);
        if before.is_none() && context.quarantine.is_none() {
            // The lease may have expired just now, before the queue task has polled. The first
            // waiter still goes before this claim.
            self.wait_queues.start_next_turn(&claim.key, context.now);
        }
        let turn = self.wait_queues.turn(&claim.key, context.now);
        let record = self.data.lease(&claim.key, context.now);
        let mut changed = record.clone();
        let answer = changed.acquire(claim, context)?;
        // A repeated claim is one grant, and one event.
        if let (Acquisition::Granted(token), None) = (&answer, before) {
            if let Some(turn) = turn.filter(|turn| !turn.admits(claim, context.now)) {
                let waiter = turn.as_holder(record.token(), context.now);
                return Ok(Acquisition::HeldBy(waiter));
            }
            *record = changed;
            let token = *token;
            self.wait_queues.granted(&claim.key);
            self.record(Event::Granted {
                key: claim.key.clone(),
                owner: claim.owner.clone(),
                instance: claim.instance,
                token,
                ttl: claim.ttl,
            });
        }
        Ok(answer)
    }

    pub(crate) fn renew(&mut self, claim: &Claim, token: FencingToken) -> Result<Renewal, Failure> {
        let context = self.context();
        let record = self.data.lease(&claim.key, context.now);
        let renewal = record.renew(claim, token, context)?;
        if renewal == Renewal::Renewed {
            self.record(Event::Renewed {
                key: claim.key.clone(),
                owner: claim.owner.clone(),
                token,
                ttl: claim.ttl,
            });
        }
        Ok(renewal)
    }

    pub(crate) fn release(
        &mut self,
        claim: &Claim,
        token: FencingToken,
        next: Option<&MemberId>,
    ) -> Release {
        let context = self.context();
        let record = self.data.lease(&claim.key, context.now);
        // The queue reserves the lease, for `next` as for any waiter.
        let release = record.release(claim, token, None, context.now);
        if release == Release::Released {
            self.wait_queues.released(&claim.key, next, context.now);
            self.record(Event::Released {
                key: claim.key.clone(),
                owner: claim.owner.clone(),
                token,
            });
        }
        release
    }

    /// The expiry of the current lease of a key, if there is one.
    pub(crate) fn held_until(&self, key: &Key) -> Option<Moment> {
        let now = self.now();
        let holder = self.data.holder(key, now)?;
        Some(now + holder.free_in.unwrap_or_default())
    }

    pub(crate) fn join(&mut self, join: &Join) -> Result<Joined, Failure> {
        let context = self.context();
        let members = self.data.group(&join.group);
        let before = members.last_incarnation(&join.id);
        let joined = members.join(join, &self.memory, context)?;
        match &joined {
            // A repeated join is one incarnation, and one event.
            Joined::Member { incarnation, .. } if before == Some(*incarnation) => {
                self.notify_heartbeat(&join.group, &join.id, *incarnation);
            }
            Joined::Member { incarnation, .. } => self.record(Event::Joined {
                group: join.group.clone(),
                id: join.id.clone(),
                incarnation: *incarnation,
            }),
            Joined::Taken(_) => {}
        }
        Ok(joined)
    }

    pub(crate) fn heartbeat(&mut self, heartbeat: &Heartbeat) -> HeartbeatOutcome {
        let context = self.context();
        let members = self.data.group(&heartbeat.group);
        let beat = members.heartbeat(heartbeat, &self.memory, context.now);
        if let HeartbeatOutcome::Alive { .. } = beat {
            self.notify_heartbeat(&heartbeat.group, &heartbeat.id, heartbeat.incarnation);
        }
        beat
    }

    fn notify_heartbeat(&mut self, group: &Group, id: &MemberId, incarnation: Incarnation) {
        let now = self.now();
        let left = self.data.group(group).ends_in(id, incarnation, now);
        self.notify_observer(|| Event::Beat {
            group: group.clone(),
            id: id.clone(),
            incarnation,
            ttl: left.unwrap_or_default(),
        });
    }

    pub(crate) fn leave(&mut self, group: &Group, id: &MemberId, life: Incarnation) -> Leave {
        let now = self.now();
        let leave = self.data.group(group).leave(id, life, now);
        if leave == Leave::Left {
            self.record(Event::Ended {
                group: group.clone(),
                id: id.clone(),
                incarnation: life,
                reason: EndReason::Left,
            });
        }
        leave
    }

    pub(crate) fn evict(&mut self, group: &Group, id: &MemberId, life: Incarnation) -> Eviction {
        let context = self.context();
        let eviction = self.data.group(group).evict(id, life, context);
        if eviction != Eviction::Ended {
            self.record(Event::Evicted {
                group: group.clone(),
                id: id.clone(),
                incarnation: life,
            });
        }
        eviction
    }

    pub(crate) fn swap(&mut self, swap: &Swap) -> Result<Swapped, Failure> {
        let context = self.context();
        let key = (swap.group.clone(), swap.keyspace.clone());
        let record = self.data.assignments.entry(key).or_default();
        let members = self.data.groups.entry(swap.group.clone()).or_default();
        let swapped = record.swap(swap, members, context)?;
        if let Swapped::Stored(epoch) = swapped {
            self.record(Event::Swapped {
                group: swap.group.clone(),
                keyspace: swap.keyspace.clone(),
                epoch,
                ended: swap.ended.clone(),
            });
        }
        Ok(swapped)
    }

    pub(crate) fn load(
        &mut self,
        group: &Group,
        keyspace: &Keyspace,
        shard: ShardId,
        token: FencingToken,
    ) -> Load {
        let key = (group.clone(), keyspace.clone(), shard);
        let load = self.data.checkpoints.entry(key).or_default().load(token);
        if let Load::Loaded(position) = &load {
            self.notify_observer(|| Event::Loaded {
                group: group.clone(),
                keyspace: keyspace.clone(),
                shard,
                token,
                position: position.clone(),
            });
        }
        load
    }

    pub(crate) fn save(&mut self, checkpoint: &Checkpoint) -> Save {
        let key = (
            checkpoint.group.clone(),
            checkpoint.keyspace.clone(),
            checkpoint.shard,
        );
        let record = self.data.checkpoints.entry(key).or_default();
        let save = record.save(checkpoint);
        if save == Save::Saved {
            self.notify_observer(|| Event::Saved {
                group: checkpoint.group.clone(),
                keyspace: checkpoint.keyspace.clone(),
                shard: checkpoint.shard,
                token: checkpoint.token,
                position: checkpoint.position.clone(),
            });
        }
        save
    }
}

fn memory_id(number: u64) -> MemoryId {
    MemoryId::new(format!("memory-{number}"))
}

#[cfg(test)]
mod tests {
    use coordinator_core::{ClaimId, Instance};

    use super::*;
    use crate::wait_queues::Enqueued;

    fn claim(owner: u8) -> Claim {
        let instance = Instance::from_bytes([owner; 16]);
        let name = MemberId::new(format!("m{owner}"));
        let ttl = Duration::from_secs(10);
        Claim::new(Key::from("k"), name, instance, ClaimId::new(1), ttl)
    }

    /// L3: this holds even if the lease has just expired, and the waiter has not been woken yet.
    #[tokio::test(start_paused = true)]
    async fn nobody_slips_in_between_an_expiry_and_the_waiter_who_is_next() {
        let mut state = State::new(Duration::from_secs(30), 16, None);
        let key = Key::from("k");
        assert!(matches!(
            state.acquire(&claim(1)),
            Ok(Acquisition::Granted(_))
        ));
        let (now, held_until) = (state.now(), state.held_until(&key));
        let enqueued = state.wait_queues.enqueue(&claim(2), held_until, now);
        assert!(matches!(enqueued, Enqueued::Wait { .. }), "{enqueued:?}");
        tokio::time::advance(Duration::from_secs(10)).await;
        let passing_by = state.acquire(&claim(3)).unwrap();
        assert!(
            matches!(&passing_by, Acquisition::HeldBy(by) if by.owner.as_str() == "m2"),
            "{passing_by:?}"
        );
        assert_eq!(state.data.holder(&key, state.now()), None, "it is free");
        assert!(matches!(
            state.acquire(&claim(2)),
            Ok(Acquisition::Granted(_))
        ));
    }

    /// A repeated claim adds no entry to the history.
    #[tokio::test(start_paused = true)]
    async fn the_history_is_bounded_and_tells_each_grant_once() {
        let mut state = State::new(Duration::from_secs(30), 2, None);
        for _ in 0..3 {
            assert!(matches!(
                state.acquire(&claim(1)),
                Ok(Acquisition::Granted(_))
            ));
        }
        assert_eq!(state.history.entries().len(), 1);
        tokio::time::advance(Duration::from_secs(10)).await;
        state.acquire(&claim(2)).unwrap();
        tokio::time::advance(Duration::from_secs(10)).await;
        state.acquire(&claim(3)).unwrap();
        let at: Vec<u64> = state
            .history
            .entries()
            .iter()
            .map(|entry| entry.at.as_secs())
            .collect();
        assert_eq!(at, [10, 20], "the oldest entry went");
    }
}
