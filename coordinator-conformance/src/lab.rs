//! The environment of one check: its namespace, connections and deadlines.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::fmt;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use coordinator_core::{ErrorKind, Instance, Topic};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use crate::fixture::{Fault, Faults, Fixture, LocalFuture, Settings};
use crate::random::Random;
use crate::report::{Stop, Verdict, broken};
use crate::skip::Skip;

/// A TTL that outlasts every check.
pub(crate) const LONG: Duration = Duration::from_secs(20);
/// The initial TTL of checks that wait for an expiry. It is doubled if a slow store made the
/// attempt inconclusive.
pub(crate) const SHORT: Duration = Duration::from_millis(300);
/// Added to such a TTL, to maximize the error of a store that rounds down to tenths of a second.
const UNEVEN: Duration = Duration::from_millis(99);
/// The maximum number of attempts of such a check.
const ATTEMPTS: u32 = 8;
/// The poll interval while waiting for a change in the store.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The minimum downtime of a store that loses its data.
const AWAY: Duration = Duration::from_millis(10);

/// The suffix of a namespace whose records must outlast thousands of requests.
const UNHURRIED: &str = "_u";
pub(crate) const UNHURRIED_TTL: Duration = Duration::from_mins(10);

/// Returns the `max_ttl` with which to open a namespace. This is `usual`, as in
/// [`Fixture::max_ttl`], or ten minutes if the check fills a group. Without it, on a slow store or
/// a busy machine the first members expire before the last have joined, and the check ends with
/// [`Skip::TooSlow`].
///
/// ```
/// # use std::time::Duration;
/// # let namespace = "any";
/// let max_ttl = coordinator_conformance::max_ttl_for(namespace, Duration::from_secs(30));
/// ```
pub fn max_ttl_for(namespace: &str, usual: Duration) -> Duration {
    if namespace.ends_with(UNHURRIED) {
        UNHURRIED_TTL
    } else {
        usual
    }
}

/// The environment of one check.
pub(crate) struct Lab<P: ?Sized> {
    pub(crate) fixture: Fixture<P>,
    /// How many checks this test has run before.
    pub(crate) run: u64,
    /// The sequence of the last frame that each instance has published on each topic.
    pub(crate) published: RefCell<BTreeMap<(Instance, Topic), u64>>,
    namespace: String,
    seed: u64,
    random: RefCell<Random>,
    attempt: Cell<u32>,
}

/// The result of an observation that has a time limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Observation {
    /// The expected behaviour was observed in time.
    InTime,
    /// The store answered too late, so the observation is inconclusive.
    TooLate,
}

impl<P: ?Sized + 'static> Lab<P> {
    pub(crate) fn new(fixture: Fixture<P>, namespace: String, seed: u64, run: u64) -> Self {
        Self {
            fixture,
            run,
            published: RefCell::default(),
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

    /// A TTL that outlasts the check, capped at the namespace's `max_ttl`.
    pub(crate) fn long(&self) -> Duration {
        LONG.min(self.settings().max_ttl)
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
        self.dial(&format!("{}_b", self.namespace)).await
    }

    /// Opens a connection in a namespace for which [`max_ttl_for`] returns a long TTL.
    pub(crate) async fn connect_unhurried(&self) -> Result<Arc<P>, Stop> {
        self.dial(&format!("{}{UNHURRIED}", self.namespace)).await
    }

    async fn dial(&self, namespace: &str) -> Result<Arc<P>, Stop> {
        let connected = self.within("connecting", (self.fixture.connect)(namespace));
        connected.await?.ok_or(Stop::Skip(Skip::NoPart))
    }

    /// Awaits the answer. Fails if it takes longer than the fixture's `patience`.
    pub(crate) async fn within<T>(
        &self,
        what: &str,
        answer: impl Future<Output = T>,
    ) -> Result<T, Stop> {
        let patience = self.patience();
        timeout(patience, answer)
            .await
            .map_err(|_| broken(format!("an answer to {what} within {patience:?}"), "none"))
    }

    /// Awaits the answer. Fails on an error too.
    pub(crate) async fn answer<T, E: fmt::Debug>(
        &self,
        what: &str,
        answer: impl Future<Output = Result<T, E>>,
    ) -> Result<T, Stop> {
        let answered = self.within(what, answer).await?;
        answered.map_err(|error| broken(format!("an answer to {what}"), error))
    }

    /// Requires that the call fails with `Rejected`.
    pub(crate) async fn rejected<T: fmt::Debug, E: fmt::Debug>(
        &self,
        what: &str,
        answer: impl Future<Output = Result<T, E>>,
        kind: fn(&E) -> ErrorKind,
    ) -> Verdict {
        match self.within(what, answer).await? {
            Err(error) if kind(&error) == ErrorKind::Rejected => Ok(()),
            other => Err(broken(format!("{what} to be `Rejected`"), other)),
        }
    }

    /// Requires that the call fails with `Quarantined`, and returns the remaining quarantine time.
    pub(crate) async fn quarantined<T: fmt::Debug, E: fmt::Debug>(
        &self,
        what: &str,
        answer: impl Future<Output = Result<T, E>>,
        kind: fn(&E) -> ErrorKind,
    ) -> Result<Duration, Stop> {
        let answered = self.within(what, answer).await?;
        match answered.as_ref().map_err(kind) {
            Err(ErrorKind::Quarantined { ends_within }) => Ok(ends_within),
            _ => Err(broken(format!("{what} to be `Quarantined`"), answered)),
        }
    }

    /// Polls until `done` returns true. The deadline is `limit`, the time that the contract allows
    /// for the change, plus the fixture's `patience`.
    pub(crate) async fn eventually<F>(&self, what: &str, limit: Duration, mut done: F) -> Verdict
    where
        F: AsyncFnMut() -> Result<bool, Stop>,
    {
        let deadline = Instant::now() + limit + self.patience();
        while !done().await? {
            if Instant::now() >= deadline {
                return Err(broken(
                    format!("{what} after {limit:?} at the latest"),
                    "still not",
                ));
            }
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Runs an experiment that must observe the store within a short TTL. Repeats it with a longer
    /// TTL while the store or this machine is too slow for a conclusive result.
    pub(crate) async fn timed<'a, F>(&self, mut experiment: F) -> Verdict
    where
        F: FnMut(Duration, String) -> LocalFuture<'a, Result<Observation, Stop>>,
    {
        let mut ttl = SHORT;
        for attempt in 0..ATTEMPTS {
            ttl = (SHORT * (1 << attempt) + UNEVEN).min(self.settings().max_ttl);
            self.attempt.set(self.attempt.get() + 1);
            if experiment(ttl, format!("try-{}", self.attempt.get())).await? == Observation::InTime
            {
                return Ok(());
            }
        }
        Err(broken(
            format!("answers fast enough to observe a lease of {ttl:?}"),
            "each came too late to prove anything",
        ))
    }

    /// Handles a TTL whose expiry was not observed in time. For a short TTL, a slow machine or a
    /// store that rounds up can explain this. For the longest TTL it is a failure.
    pub(crate) fn outlasted(&self, expected: &str, ttl: Duration) -> Result<Observation, Stop> {
        if ttl * 2 < self.long() {
            return Ok(Observation::TooLate);
        }
        Err(broken(
            expected,
            format_args!("a ttl of {ttl:?} was extended"),
        ))
    }

    /// Injects a fault, or skips the check if the fixture does not offer it.
    pub(crate) async fn fault(
        &self,
        lacking: Skip,
        fault: impl AsyncFnOnce(&dyn Faults, &str) -> Fault,
    ) -> Verdict {
        match fault(&*self.fixture.faults, &self.namespace).await {
            Fault::Done => Ok(()),
            Fault::NotOffered => Err(Stop::Skip(lacking)),
        }
    }

    pub(crate) async fn forget(&self) -> Verdict {
        self.fault(Skip::NoForget, async |faults, at| faults.forget(at).await)
            .await?;
        // Simulate a short downtime, because afterwards the store has only its clock to rely on (K4).
        sleep(AWAY).await;
        Ok(())
    }

    pub(crate) async fn restart(&self) -> Verdict {
        self.fault(Skip::NoRestart, async |faults, at| faults.restart(at).await)
            .await
    }

    pub(crate) async fn mark(&self) -> Verdict {
        self.fault(Skip::NoRollBack, async |faults, at| faults.mark(at).await)
            .await
    }

    pub(crate) async fn roll_back(&self) -> Verdict {
        self.fault(Skip::NoRollBack, async |faults, at| {
            faults.roll_back(at).await
        })
        .await
    }

    pub(crate) async fn cut(&self, connection: usize) -> Verdict {
        self.fault(Skip::NoCut, async move |faults, at| {
            faults.cut(at, connection).await
        })
        .await
    }

    pub(crate) async fn heal(&self, connection: usize) -> Verdict {
        self.fault(Skip::NoCut, async move |faults, at| {
            faults.heal(at, connection).await
        })
        .await
    }

    /// Returns a new instance, derived from the check's seed.
    pub(crate) fn instance(&self) -> Instance {
        let mut random = self.random.borrow_mut();
        let bits = (u128::from(random.next()) << 64) | u128::from(random.next());
        Instance::from_random(bits)
    }

    /// Returns a separate generator, derived from the check's seed.
    pub(crate) fn random(&self) -> Random {
        Random::new(self.random.borrow_mut().next())
    }
}

/// Whether an answer that has just arrived came within `limit` of `asked`. Allows 1 % for drift
/// between two clocks.
pub(crate) fn observed_within(asked: Instant, limit: Duration) -> Observation {
    if asked.elapsed() + limit / 100 < limit {
        Observation::InTime
    } else {
        Observation::TooLate
    }
}

/// Sleeps until `asked + passed`. This waits for time to pass, not for an event.
pub(crate) async fn until(asked: Instant, passed: Duration) {
    sleep_until(asked + passed).await;
}
