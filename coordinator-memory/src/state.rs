//! The state of the store, on which all requests work.

use std::time::Duration;

use coordinator_core::rules::RequestContext;
use coordinator_core::{Key, MemoryId, Moment};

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
    max_ttl: Duration,
    /// The store identity, which changes with each data loss (I1).
    pub(crate) identity: MemoryId,
    identities: u64,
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
            identity: identity(1),
            identities: 1,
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

    /// Replaces the data, as after a restart without it or a fail-over. The store grants nothing
    /// for one `max_ttl`, unless `trusted` says that nobody holds a lease that was lost (I2, I5).
    pub(crate) fn replace_data(&mut self, data: StoreData, trusted: bool) {
        // Even if a test's time stands still, the wall clock moves on, so that numbers which start
        // at the clock rise.
        self.clock.step_forward(RESTART_TIME);
        let former = std::mem::replace(&mut self.data, data);
        self.data.succeed(&former, self.now());
        self.wait_queues.clear_turns();
        self.identities += 1;
        self.identity = identity(self.identities);
        if !trusted {
            self.quarantine_ends = self.clock.elapsed() + self.max_ttl;
        }
        self.record(Event::MemoryLost {
            memory: self.identity.clone(),
        });
    }

    /// Shows an event to the observer, and adds it to the history.
    pub(crate) fn record(&mut self, event: Event) {
        let at = self.clock.elapsed();
        let entry = Entry { at, event };
        self.call_observer(&entry);
        self.history.record(entry);
    }

    /// Shows an event to the observer only. Without an observer the event is not even built.
    pub(crate) fn observe(&self, event: impl FnOnce() -> Event) {
        if self.observer.is_some() {
            let (at, event) = (self.clock.elapsed(), event());
            self.call_observer(&Entry { at, event });
        }
    }

    fn call_observer(&self, entry: &Entry) {
        if let Some(Observer(observer)) = &self.observer {
            observer(&Observed::new(entry, &self.data, self.now()));
        }
    }

    /// The expiry of the current lease of a key, if there is one.
    pub(crate) fn held_until(&self, key: &Key) -> Option<Moment> {
        let now = self.now();
        let holder = self.data.holder(key, now)?;
        Some(now + holder.free_in.unwrap_or_default())
    }
}

fn identity(number: u64) -> MemoryId {
    MemoryId::new(format!("memory-{number}"))
}
