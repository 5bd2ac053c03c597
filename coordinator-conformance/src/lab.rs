//! Per-check state and helpers for connections, timeouts and faults.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::fmt;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use coordinator_core::{ErrorKind, Instance, Topic};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use crate::fixture::{Fault, Faults, Fixture, LocalFuture, Settings};
use crate::namespace::{self, max_ttl_for};
use crate::random::Random;
use crate::report::{Stop, Verdict, violation};
use crate::skip::Skip;

/// The maximum time a check spends retrying. Also used as a TTL that outlasts the check, unless the
/// fixture has an adjustable `max_ttl`.
pub(crate) const LONG: Duration = Duration::from_secs(20);
/// The initial TTL for checks that wait for expiry. It doubles after each inconclusive attempt.
pub(crate) const SHORT: Duration = Duration::from_millis(300);
/// Added to short TTLs to expose stores that round down to a multiple of 100 ms.
const UNEVEN: Duration = Duration::from_millis(99);
/// Added to short TTLs that must also cover a runtime shutdown.
const SHUTDOWN: Duration = Duration::from_millis(1_601);
/// The maximum number of attempts in [`Lab::timed`].
const ATTEMPTS: u32 = 8;
/// The poll interval while waiting for a change in the store.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// How long to wait after wiping the store.
const DOWNTIME: Duration = Duration::from_millis(10);

/// The values of `max_ttl`, in seconds, that [`Lab::with_short_max_ttl`] tries in turn.
const SHORT_MAX_TTLS: [u64; 6] = [2, 4, 8, 16, 32, 64];

/// The context in which a check runs.
pub(crate) struct Lab<P: ?Sized> {
    pub(crate) fixture: Fixture<P>,
    /// The number of checks this test has already run.
    pub(crate) run: u64,
    /// The last sequence number published by each instance on each topic.
    pub(crate) published: RefCell<BTreeMap<(Instance, Topic), u64>>,
    /// Whether `wait_turn` has blocked on a free key during this check. The contract allows this.
    pub(crate) waits_on_free_keys: Cell<bool>,
    /// The earliest time the last quarantine could have started.
    lost_at: Cell<Instant>,
    has_restarted: Cell<bool>,
    namespace: String,
    seed: u64,
    random: RefCell<Random>,
    attempt: Cell<u32>,
}

/// The result of a time-limited observation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Observation {
    /// The expected behavior was observed in time.
    InTime,
    /// The store responded too late, so the observation is inconclusive.
    TooLate,
}

impl<P: ?Sized + 'static> Lab<P> {
    pub(crate) fn new(mut fixture: Fixture<P>, namespace: String, seed: u64, run: u64) -> Self {
        let settings = &mut fixture.settings;
        if settings.adjustable_max_ttl {
            settings.max_ttl = max_ttl_for(&namespace, settings.max_ttl);
        }
        Self {
            fixture,
            run,
            published: RefCell::default(),
            waits_on_free_keys: Cell::new(false),
            lost_at: Cell::new(Instant::now()),
            has_restarted: Cell::new(false),
            namespace,
            seed,
            random: RefCell::new(Random::new(seed)),
            attempt: Cell::new(0),
        }
    }

    pub(crate) fn namespace(&self) -> &str {
        &self.namespace
    }

    pub(crate) fn seed(&self) -> u64 {
        self.seed
    }

    pub(crate) fn settings(&self) -> Settings {
        self.fixture.settings
    }

    /// Returns a TTL that outlasts the check, capped at the namespace's `max_ttl`.
    pub(crate) fn long(&self) -> Duration {
        let settings = self.settings();
        if settings.adjustable_max_ttl { settings.max_ttl } else { LONG.min(settings.max_ttl) }
    }

    pub(crate) fn patience(&self) -> Duration {
        self.fixture.settings.patience
    }

    /// Opens a new connection in the check's own namespace.
    pub(crate) async fn connect(&self) -> Result<Arc<P>, Stop> {
        self.dial(&self.namespace).await
    }

    /// Opens a connection in another namespace.
    pub(crate) async fn connect_elsewhere(&self) -> Result<Arc<P>, Stop> {
        self.dial(&namespace::elsewhere(&self.namespace)).await
    }

    /// Opens a connection in a namespace for which [`max_ttl_for`] returns a long TTL.
    pub(crate) async fn connect_with_long_ttl(&self) -> Result<Arc<P>, Stop> {
        self.dial(&namespace::with_long_ttl(&self.namespace)).await
    }

    async fn dial(&self, namespace: &str) -> Result<Arc<P>, Stop> {
        self.within("connecting", (self.fixture.connect)(namespace))
            .await?
            .ok_or(Stop::Skip(Skip::NoPart))
    }

    /// Awaits a call, failing if it takes longer than the fixture's `patience`.
    pub(crate) async fn within<T>(
        &self,
        what: &str,
        response: impl Future<Output = T>,
    ) -> Result<T, Stop> {
        let patience = self.patience();
        timeout(patience, response)
            .await
            .map_err(|_| violation(format!("{what} to complete within {patience:?}"), "timed out"))
    }

    /// Like [`Self::within`], but also fails if the call returns an error.
    pub(crate) async fn succeeds<T, E: fmt::Debug>(
        &self,
        what: &str,
        response: impl Future<Output = Result<T, E>>,
    ) -> Result<T, Stop> {
        self.within(what, response)
            .await?
            .map_err(|error| violation(format!("{what} to succeed"), error))
    }

    /// Makes an idempotent call after a restart. Each stale pooled connection may fail once, so
    /// retryable errors are retried.
    pub(crate) async fn retry_after_restart<T, E: fmt::Debug>(
        &self,
        what: &str,
        call: impl AsyncFn() -> Result<T, E>,
        kind: fn(&E) -> ErrorKind,
    ) -> Result<T, Stop> {
        let deadline = Instant::now() + self.patience() * 2;
        loop {
            match self.within(what, call()).await? {
                Ok(response) => return Ok(response),
                Err(error) if is_retryable(kind(&error)) && Instant::now() < deadline => {
                    sleep(POLL_INTERVAL).await;
                }
                Err(error) => {
                    return Err(violation(format!("{what} to succeed after the restart"), error));
                }
            }
        }
    }

    /// Requires that the call fails with `Rejected`.
    pub(crate) async fn rejected<T: fmt::Debug, E: fmt::Debug>(
        &self,
        what: &str,
        response: impl Future<Output = Result<T, E>>,
        kind: fn(&E) -> ErrorKind,
    ) -> Verdict {
        match self.within(what, response).await? {
            Err(error) if kind(&error) == ErrorKind::Rejected => Ok(()),
            other => Err(violation(format!("{what} to be `Rejected`"), other)),
        }
    }

    /// Requires that the call fails with `Quarantined`, and returns the remaining quarantine time.
    pub(crate) async fn quarantined<T: fmt::Debug, E: fmt::Debug>(
        &self,
        what: &str,
        response: impl Future<Output = Result<T, E>>,
        kind: fn(&E) -> ErrorKind,
    ) -> Result<Duration, Stop> {
        let received = self.within(what, response).await?;
        let expected = format!("{what} to be `Quarantined`");
        match received.as_ref().map_err(kind) {
            Err(ErrorKind::Quarantined { ends_within }) => Ok(ends_within),
            Ok(_) => self.during_quarantine(Err(violation(expected, received))),
            Err(_) => Err(violation(expected, received)),
        }
    }

    /// Treats a failure as inconclusive if the quarantine may already have ended. Call this right
    /// after receiving the response.
    pub(crate) fn during_quarantine<T>(&self, verdict: Result<T, Stop>) -> Result<T, Stop> {
        unless_late(self.lost_at.get(), self.settings().max_ttl, verdict)
    }

    /// Runs an experiment whose duration grows with `max_ttl`, such as waiting out a quarantine. If
    /// the fixture allows it, starts with a short `max_ttl` and doubles it after each inconclusive
    /// attempt.
    pub(crate) async fn with_short_max_ttl(
        &self,
        experiment: impl AsyncFn(&Self) -> Verdict,
    ) -> Verdict {
        if !self.settings().adjustable_max_ttl {
            return experiment(self).await;
        }
        for seconds in SHORT_MAX_TTLS {
            let name = namespace::with_max_ttl(&self.namespace, seconds);
            let lab = Self::new(self.fixture.clone(), name, self.seed, self.run);
            match experiment(&lab).await {
                Err(Stop::Skip(Skip::TooSlow)) => {}
                Err(Stop::Fail { expected, seen }) => {
                    let seen = format!("{seen}, in namespace `{}`", lab.namespace);
                    return Err(Stop::Fail { expected, seen });
                }
                verdict @ (Ok(()) | Err(Stop::Skip(_))) => return verdict,
            }
        }
        Err(Stop::Skip(Skip::TooSlow))
    }

    /// Polls until `done` returns true. The deadline is `limit` (the time that the contract allows
    /// for the change) plus the fixture's `patience`.
    pub(crate) async fn eventually<F>(&self, what: &str, limit: Duration, mut done: F) -> Verdict
    where
        F: AsyncFnMut() -> Result<bool, Stop>,
    {
        let deadline = Instant::now() + limit + self.patience();
        while !done().await? {
            if Instant::now() >= deadline {
                return Err(violation(format!("{what} within {limit:?}"), "timed out"));
            }
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Runs an experiment that must finish before a short TTL expires. If the store or the machine
    /// is too slow for a conclusive result, retries with a longer TTL.
    pub(crate) async fn timed<'a, F>(&self, mut experiment: F) -> Verdict
    where
        F: FnMut(Duration, String) -> LocalFuture<'a, Result<Observation, Stop>>,
    {
        let mut ttl = SHORT;
        for attempt in 0..ATTEMPTS {
            ttl = (SHORT * (1 << attempt) + UNEVEN).min(self.settings().max_ttl);
            self.attempt.set(self.attempt.get() + 1);
            let name = format!("try-{}", self.attempt.get());
            if experiment(ttl, name).await? == Observation::InTime {
                return Ok(());
            }
        }
        Err(violation(
            format!("responses fast enough to observe a {ttl:?} lease"),
            "every attempt was too slow to be conclusive",
        ))
    }

    /// Extends a TTL from [`Self::timed`] to cover a runtime shutdown.
    pub(crate) fn with_time_for_shutdown(&self, ttl: Duration) -> Duration {
        (ttl + SHUTDOWN).min(self.settings().max_ttl)
    }

    /// Handles a record that didn't expire on time. With a short TTL, the result is inconclusive,
    /// because the machine may be slow or the store may round TTLs up. With the longest TTL, the
    /// check fails.
    pub(crate) fn outlasted(&self, expected: &str, ttl: Duration) -> Result<Observation, Stop> {
        if ttl * 2 < LONG.min(self.settings().max_ttl) {
            return Ok(Observation::TooLate);
        }
        Err(violation(expected, format_args!("a TTL of {ttl:?} was extended")))
    }

    /// Injects a fault, or skips the check if the fixture doesn't support that fault.
    pub(crate) async fn fault(
        &self,
        skip_reason: Skip,
        fault: impl AsyncFnOnce(&dyn Faults, &str) -> Fault,
    ) -> Verdict {
        match fault(&*self.fixture.faults, &self.namespace).await {
            Fault::Done => Ok(()),
            Fault::NotOffered => Err(Stop::Skip(skip_reason)),
        }
    }

    pub(crate) async fn forget(&self) -> Verdict {
        self.lost_at.set(Instant::now());
        self.fault(Skip::NoForget, async |faults, namespace| faults.forget(namespace).await)
            .await?;
        // Let the clock advance because tokens rely on it to keep increasing after data loss (K4).
        sleep(DOWNTIME).await;
        Ok(())
    }

    pub(crate) async fn prepare_restart(&self) {
        self.fixture.faults.prepare_restart(&self.namespace).await;
    }

    /// Returns whether the store was restarted, in which case calls on stale connections may fail.
    pub(crate) fn has_restarted(&self) -> bool {
        self.has_restarted.get()
    }

    pub(crate) async fn restart(&self) -> Verdict {
        self.has_restarted.set(true);
        self.fault(Skip::NoRestart, async |faults, namespace| faults.restart(namespace).await).await
    }

    pub(crate) async fn mark(&self) -> Verdict {
        self.fault(Skip::NoRollBack, async |faults, namespace| faults.mark(namespace).await).await
    }

    pub(crate) async fn roll_back(&self) -> Verdict {
        self.lost_at.set(Instant::now());
        self.fault(Skip::NoRollBack, async |faults, namespace| faults.roll_back(namespace).await)
            .await
    }

    pub(crate) async fn prepare_cut(&self) {
        self.fixture.faults.prepare_cut(&self.namespace).await;
    }

    pub(crate) async fn cut(&self, connection: usize) -> Verdict {
        self.fault(Skip::NoCut, async move |faults, namespace| {
            faults.cut(namespace, connection).await
        })
        .await
    }

    pub(crate) async fn heal(&self, connection: usize) -> Verdict {
        self.fault(Skip::NoCut, async move |faults, namespace| {
            faults.heal(namespace, connection).await
        })
        .await
    }

    /// Returns a new instance ID, derived from the check's seed.
    pub(crate) fn instance(&self) -> Instance {
        let mut random = self.random.borrow_mut();
        let bits = (u128::from(random.next()) << 64) | u128::from(random.next());
        Instance::from_random(bits)
    }

    /// Returns a new random number generator, derived from the check's seed.
    pub(crate) fn random(&self) -> Random {
        Random::new(self.random.borrow_mut().next())
    }
}

/// Checks whether less than `limit` has elapsed since `sent_at`, allowing 1% for clock drift.
pub(crate) fn observed_within(sent_at: Instant, limit: Duration) -> Observation {
    if sent_at.elapsed() + limit / 100 < limit { Observation::InTime } else { Observation::TooLate }
}

/// Treats a failure as inconclusive if `limit` has elapsed since `sent_at`. Call this right after
/// receiving the response.
pub(crate) fn unless_late<T>(
    sent_at: Instant,
    limit: Duration,
    verdict: Result<T, Stop>,
) -> Result<T, Stop> {
    verdict.map_err(|stop| match observed_within(sent_at, limit) {
        Observation::InTime => stop,
        Observation::TooLate => Stop::Skip(Skip::TooSlow),
    })
}

/// Returns whether the error means that the store didn't respond.
pub(crate) fn is_retryable(kind: ErrorKind) -> bool {
    matches!(kind, ErrorKind::Unavailable | ErrorKind::Indeterminate)
}

/// Sleeps until `passed` has elapsed since `sent_at`.
pub(crate) async fn until(sent_at: Instant, passed: Duration) {
    sleep_until(sent_at + passed).await;
}
