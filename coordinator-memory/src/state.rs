//! The mutable state that requests operate on.

use std::time::Duration;

use coordinator_core::rules::{LEASE_RETENTION, RequestContext};
use coordinator_core::{
    Frame, Key, LOSSLESS_QUARANTINE, MemoryId, Moment, QuarantineCause, QuarantineStatus,
    StoreStatus, StoreTime,
};

use crate::history::{Entry, Event, History};
use crate::notifier::Notifier;
use crate::observe::{Observed, Observer};
use crate::store_data::{StoreData, WritePosition};
use crate::time::{WallClock, millis};
use crate::wait_queues::WaitQueues;

/// The minimum duration of a restart.
const RESTART_TIME: Duration = Duration::from_millis(1);

#[derive(Debug)]
pub(crate) struct State {
    pub(crate) clock: WallClock,
    pub(crate) max_ttl: Duration,
    pub(crate) lease_retention: Duration,
    /// When the next cleanup is due, measured from the store's creation.
    next_sweep: Duration,
    /// The store identity, which changes with each data loss (I1).
    pub(crate) identity: MemoryId,
    identities: u64,
    /// The number of grants so far, which bounds how far a busy key can have outrun the clock.
    pub(crate) grants: u64,
    /// How far the date is ahead of the clock that expires leases.
    skipped: Duration,
    /// The date of the last data loss.
    lost_at: Option<Moment>,
    /// When the quarantine ends. This is measured from the store's creation, so stepping the wall
    /// clock can't shorten it.
    quarantine_ends: Duration,
    /// When the quarantine would end if the store weren't promised to be lossless (I10).
    full_quarantine_ends: Duration,
    quarantine_cause: QuarantineCause,
    /// Where the data ended when it got its current identity.
    inherited_position: WritePosition,
    pub(crate) data: StoreData,
    pub(crate) wait_queues: WaitQueues,
    pub(crate) notifier: Notifier,
    pub(crate) history: History,
    observer: Option<Observer>,
}

impl State {
    pub(crate) fn new(
        clock: WallClock,
        max_ttl: Duration,
        history_limit: usize,
        observer: Option<Observer>,
    ) -> Self {
        Self {
            clock,
            max_ttl,
            lease_retention: LEASE_RETENTION,
            next_sweep: Duration::ZERO,
            identity: identity(1),
            identities: 1,
            grants: 0,
            skipped: Duration::ZERO,
            lost_at: None,
            quarantine_ends: Duration::ZERO,
            full_quarantine_ends: Duration::ZERO,
            quarantine_cause: QuarantineCause::Unknown,
            inherited_position: WritePosition::default(),
            data: StoreData::default(),
            wait_queues: WaitQueues::default(),
            notifier: Notifier::default(),
            history: History::new(history_limit),
            observer,
        }
    }

    pub(crate) fn now(&self) -> Moment {
        self.clock.now()
    }

    /// Returns the time that schedules follow.
    fn date(&self) -> Moment {
        self.now() + self.skipped
    }

    pub(crate) fn skip_ahead(&mut self, duration: Duration) {
        self.skipped = self.skipped.saturating_add(duration);
    }

    pub(crate) fn store_time(&self) -> StoreTime {
        StoreTime::new(millis(self.date())).intact_since(self.lost_at.map(millis))
    }

    /// Returns the remaining quarantine time.
    pub(crate) fn quarantine(&self) -> Option<Duration> {
        let left = self.quarantine_ends.saturating_sub(self.clock.elapsed());
        (!left.is_zero()).then_some(left)
    }

    pub(crate) fn status(&self) -> StoreStatus {
        let mut status = StoreStatus::new(self.max_ttl);
        status.lossless = self.data.is_lossless;
        status.quarantine =
            self.quarantine().map(|left| QuarantineStatus::new(self.quarantine_cause, left));
        status
    }

    /// Returns the context for one lease, whose holder may have ended its quarantine (I9).
    pub(crate) fn context_for(&mut self, key: &Key) -> RequestContext {
        let context = self.context();
        match context.quarantine {
            Some(_) => self.data.lease(key).context_under(&self.identity, context),
            None => context,
        }
    }

    pub(crate) fn context(&self) -> RequestContext {
        RequestContext { now: self.now(), max_ttl: self.max_ttl, quarantine: self.quarantine() }
    }

    /// Deletes released and expired leases four times per retention period (K3). Requests trigger
    /// the sweep because a background timer would keep a paused runtime from ever going idle.
    pub(crate) fn sweep(&mut self) {
        let elapsed = self.clock.elapsed();
        // Skip cleanup during quarantine because holders may still restore leases that look expired
        // (I6).
        if elapsed < self.next_sweep || self.quarantine().is_some() {
            return;
        }
        let now = self.now();
        let retention = self.lease_retention;
        self.next_sweep = elapsed.saturating_add(retention / 4);
        self.wait_queues.remove_abandoned(now);
        let removed = self.data.remove_leases(|key, lease| {
            lease.is_removable(now, retention) && !self.wait_queues.contains(key)
        });
        // Don't report the empty records left behind by rejected requests.
        for (key, token) in removed.into_iter().filter(|(_, token)| token.get() > 0) {
            self.observe(|| Event::LeaseRemoved { key, token });
        }
    }

    /// Adds a durable message to the log.
    pub(crate) fn store_message(&mut self, frame: &Frame) {
        let now = self.log_time();
        self.data.log.append(frame, now);
    }

    /// Returns the date on which a retained message was stored, in Unix milliseconds.
    pub(crate) fn stored_at(&self, number: u64) -> Option<u64> {
        let age = self.log_time().saturating_sub(self.data.log.arrival(number)?);
        Some(millis(Moment::since_origin(self.date().as_duration().saturating_sub(age))))
    }

    /// Deletes the durable messages that are older than `retention`. As with leases, requests
    /// trigger this.
    pub(crate) fn sweep_log(&mut self, retention: Duration) {
        if let Some(cutoff) = self.log_time().checked_sub(retention) {
            self.data.log.delete_until(cutoff);
        }
    }

    /// Returns the time that ages messages. Unlike the date, it never goes back.
    fn log_time(&self) -> Duration {
        self.clock.elapsed().saturating_add(self.skipped)
    }

    /// Sets the wall clock back, and caps every expiry at one TTL from the new time (R3).
    pub(crate) fn step_back(&mut self, duration: Duration) {
        let before = self.now();
        self.clock.step_back(duration);
        self.lost_at = self.lost_at.map(|at| at.min(self.date()));
        self.data.clamp_to(self.now(), self.max_ttl);
        self.wait_queues.move_turns_back(before.since(self.now()));
    }

    /// Replaces the data to simulate a wipe or failover. Starts a quarantine unless `cause` is
    /// `None` (I2, I5).
    pub(crate) fn replace_data(&mut self, data: StoreData, cause: Option<QuarantineCause>) {
        // Advance the wall clock even if virtual time is paused, so clock-derived tokens and
        // versions still increase.
        self.clock.step_forward(RESTART_TIME);
        let former = std::mem::replace(&mut self.data, data);
        self.data.take_over_from(&former, self.now());
        self.keep_tokens_rising(&former);
        // The snapshot may have been taken before the clock was set back.
        self.data.clamp_to(self.now(), self.max_ttl);
        self.wait_queues.clear_turns();

        self.lost_at = Some(self.date());
        self.identities += 1;
        self.identity = identity(self.identities);
        self.inherited_position = self.data.position;
        self.data.position.identity = self.identities;
        if let Some(cause) = cause {
            self.start_quarantine(cause);
        }
        self.record(Event::MemoryLost { memory: self.identity.clone() });
    }

    /// Keeps tokens rising if a busy key has got too far ahead of the clock for the quarantine to
    /// cover (K1). Real stores slow such a key down instead, but this one only loses data on request.
    fn keep_tokens_rising(&mut self, former: &StoreData) {
        let highest = former.highest_token();
        let lead = highest.get().saturating_sub(millis(self.now()));
        // A lead that comes from a clock step is lost, as it is on a real store.
        if Duration::from_millis(lead.min(self.grants)) > self.max_ttl / 2 {
            self.data.high_water = self.data.high_water.max(highest);
        }
    }

    fn start_quarantine(&mut self, cause: QuarantineCause) {
        self.full_quarantine_ends = self.clock.elapsed() + self.max_ttl;
        let mut ends = self.full_quarantine_ends;
        if self.data.is_lossless && cause == QuarantineCause::ServerChanged {
            ends = ends.min(self.clock.elapsed() + LOSSLESS_QUARANTINE);
        }
        // A running quarantine is never shortened (I10).
        if ends >= self.quarantine_ends {
            self.quarantine_ends = ends;
            self.quarantine_cause = cause;
        }
    }

    /// Restores the full quarantine unless the store provably has the acknowledged write (I10).
    /// Returns the position to check next time.
    pub(crate) fn check_position(&mut self, acknowledged: WritePosition) -> WritePosition {
        let identity = self.data.position.identity;
        if acknowledged.identity == identity {
            return acknowledged;
        }
        let writes = self.inherited_position.writes;
        let is_intact = acknowledged.identity == self.inherited_position.identity
            && acknowledged.writes <= writes;
        if !is_intact && self.quarantine_ends < self.full_quarantine_ends {
            self.quarantine_ends = self.full_quarantine_ends;
            self.quarantine_cause = QuarantineCause::WritesLost;
        }
        WritePosition { identity, writes }
    }

    /// Reports an event to the observer and adds it to the history.
    pub(crate) fn record(&mut self, event: Event) {
        let entry = Entry { at: self.clock.elapsed(), event };
        self.call_observer(&entry);
        self.history.record(entry);
    }

    /// Reports an event to the observer only. The event isn't built if there is no observer.
    pub(crate) fn observe(&self, event: impl FnOnce() -> Event) {
        if self.observer.is_some() {
            self.call_observer(&Entry { at: self.clock.elapsed(), event: event() });
        }
    }

    fn call_observer(&self, entry: &Entry) {
        if let Some(Observer(observer)) = &self.observer {
            observer(&Observed::new(entry, &self.data, self.now()));
        }
    }

    /// Returns when the key's current lease expires, if it has one.
    pub(crate) fn held_until(&self, key: &Key) -> Option<Moment> {
        let now = self.now();
        let holder = self.data.holder(key, now)?;
        Some(now + holder.free_in.unwrap_or_default())
    }
}

fn identity(number: u64) -> MemoryId {
    MemoryId::new(format!("memory-{number}"))
}
