//! Judges the clock of a store by when requests were sent and answered, so that a slow machine
//! neither fails a correct store nor passes a wrong one.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::lab::{Lab, Observation, SHORT, observed_within, until};
use crate::report::{Stop, Verdict, require};

/// The times at which a rival asks, in percent of the TTL.
const LOOKS: [u32; 6] = [40, 80, 86, 91, PROOF, 98];
/// The percentage of a TTL that must be observed to last. A holder trusts it for 90 % (T1).
const PROOF: u32 = 95;
/// The coarsest clock that a store may have.
const CLOCK_STEP: Duration = Duration::from_millis(150);
/// The TTL that a late request misses. It is a whole second, because a store may round a TTL up.
const MISSED_TTL: Duration = Duration::from_secs(1);
/// The shortest grace period that a late request must expose.
const GRACE: Duration = Duration::from_millis(400);
/// How often a late request is sent at most, while it is too late to expose a grace period.
const LATE_ATTEMPTS: u32 = 4;

/// Probes the store repeatedly until a TTL is almost over. The request that began the TTL was sent
/// at `asked` and has already been answered. `ended` returns the store's answer if that answer says
/// that the TTL is over.
///
/// An expiry fails the check only if its answer arrived within the TTL, counted from `asked`. A
/// refusal proves only that the TTL lasted from the call of this function until the probe was sent.
pub(crate) async fn lasts(
    what: &str,
    asked: Instant,
    ttl: Duration,
    mut ended: impl AsyncFnMut() -> Result<Option<String>, Stop>,
) -> Result<Observation, Stop> {
    let answered = Instant::now();
    let mut observation = Observation::TooLate;
    for percent in LOOKS {
        until(answered, ttl * percent / 100).await;
        let sent = answered.elapsed();
        if let Some(answer) = ended().await? {
            require(
                observed_within(asked, ttl) == Observation::TooLate,
                format!("{what} for the whole ttl of {ttl:?}"),
                format_args!("{answer} after {:?}", asked.elapsed()),
            )?;
            break;
        }
        if sent >= ttl * PROOF / 100 {
            observation = Observation::InTime;
        }
    }
    Ok(observation)
}

/// Like [`lasts`], for a holder whose runtime has just shut down. Probes throughout the TTL. The
/// result is conclusive if the record survived the shutdown by half of the TTL.
pub(crate) async fn outlasts_runtime(
    what: &str,
    asked: Instant,
    ttl: Duration,
    mut ended: impl AsyncFnMut() -> Result<Option<String>, Stop>,
) -> Result<Observation, Stop> {
    let shut_down = Instant::now();
    let mut observation = Observation::TooLate;
    while observed_within(asked, ttl) == Observation::InTime {
        let sent = shut_down.elapsed();
        if let Some(answer) = ended().await? {
            require(
                observed_within(asked, ttl) == Observation::TooLate,
                format!(
                    "{what} for {ttl:?}: her backend still exists, though its runtime has ended"
                ),
                format_args!("{answer} after {:?}", asked.elapsed()),
            )?;
        } else if sent >= ttl / 2 {
            observation = Observation::InTime;
        }
        sleep(ttl / 50).await;
    }
    Ok(observation)
}

/// Sleeps until a TTL that is already running has passed by any clock that a store may have.
pub(crate) async fn outlive(ttl: Duration) {
    sleep(ttl + ttl / 100 + CLOCK_STEP).await;
}

/// Runs an experiment that starts a TTL, [outlives](outlive) it, and requires that the next request
/// is refused. The experiment gets the TTL and an unused name, and returns when it sent the request
/// that started the TTL.
///
/// A delay cannot fail a correct store, but it can hide a grace period. So the experiment is
/// repeated if its last answer came too late to expose one.
pub(crate) async fn just_after_expiry<P: ?Sized + 'static>(
    lab: &Lab<P>,
    name: &str,
    experiment: impl AsyncFn(Duration, String) -> Result<Instant, Stop>,
) -> Verdict {
    let ttl = MISSED_TTL.min(lab.settings().max_ttl);
    for attempt in 0..LATE_ATTEMPTS {
        let asked = experiment(ttl, format!("{name}-{attempt}")).await?;
        if observed_within(asked, ttl + GRACE) == Observation::InTime {
            break;
        }
    }
    Ok(())
}

/// Requires that numbers grow with the time between them (K1), for a used name and for a new one.
/// `next` gets the next number of a name. The origin of the store's clock does not matter.
pub(crate) async fn follows_the_clock(
    what: &str,
    mut next: impl AsyncFnMut(&str) -> Result<u64, Stop>,
) -> Verdict {
    let first = next("used").await?;
    sleep(SHORT).await;
    for name in ["used", "new"] {
        let later = next(name).await?;
        let follows = Duration::from_millis(later.saturating_sub(first)) + CLOCK_STEP >= SHORT;
        let expected = format!(
            "the {what} of `{name}` to be at least the store's clock in milliseconds, which has \
             advanced by {SHORT:?} since the {what} {first}: a count repeats after a loss of data"
        );
        require(follows, expected, later)?;
    }
    Ok(())
}
