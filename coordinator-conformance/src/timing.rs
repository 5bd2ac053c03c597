//! Checks a store's timing against request and response timestamps, so that a slow machine causes
//! neither false failures nor false passes.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::lab::{Lab, Observation, SHORT, observed_within, until};
use crate::report::{Stop, Verdict, require};

/// When to probe the store, as percentages of the TTL.
const PROBE_PERCENTS: [u32; 6] = [40, 80, 86, 91, REQUIRED_PERCENT, 98];
/// How long a lease must be confirmed as held, as a percentage of its TTL. Holders trust a lease
/// for 90% of its TTL (T1).
const REQUIRED_PERCENT: u32 = 95;
/// The coarsest clock resolution that a store is allowed to have.
const CLOCK_STEP: Duration = Duration::from_millis(150);
/// The TTL for late-request checks. It is a whole second because a store may round TTLs up.
const MISSED_TTL: Duration = Duration::from_secs(1);
/// The shortest grace period that the late-request checks must be able to detect.
const GRACE: Duration = Duration::from_millis(400);
/// The maximum number of attempts to land a late request within the grace period.
const LATE_ATTEMPTS: u32 = 4;

/// Probes the store until a TTL has almost expired. The request that started the TTL was sent at
/// `sent_at` and has already completed. `ended` returns the store's response if that response
/// indicates expiry.
///
/// Expiry fails the check only if the response arrives within one TTL of `sent_at`. A successful
/// probe only proves that the record was live from when this function was called until the probe
/// was sent.
pub(crate) async fn lasts(
    what: &str,
    sent_at: Instant,
    ttl: Duration,
    mut ended: impl AsyncFnMut() -> Result<Option<String>, Stop>,
) -> Result<Observation, Stop> {
    let received = Instant::now();
    let mut observation = Observation::TooLate;
    for percent in PROBE_PERCENTS {
        until(received, ttl * percent / 100).await;
        let probed_after = received.elapsed();
        if let Some(response) = ended().await? {
            require(
                observed_within(sent_at, ttl) == Observation::TooLate,
                format!("{what} for the whole TTL of {ttl:?}"),
                format_args!("{response} after {:?}", sent_at.elapsed()),
            )?;
            break;
        }
        if probed_after >= ttl * REQUIRED_PERCENT / 100 {
            observation = Observation::InTime;
        }
    }
    Ok(observation)
}

/// Like [`lasts`], for a holder whose runtime has just shut down. Probes throughout the TTL. The
/// result is conclusive if the record survives for half a TTL after the shutdown.
pub(crate) async fn outlasts_runtime(
    what: &str,
    sent_at: Instant,
    ttl: Duration,
    mut ended: impl AsyncFnMut() -> Result<Option<String>, Stop>,
) -> Result<Observation, Stop> {
    let shut_down = Instant::now();
    let mut observation = Observation::TooLate;
    while observed_within(sent_at, ttl) == Observation::InTime {
        let probed_after = shut_down.elapsed();
        if let Some(response) = ended().await? {
            require(
                observed_within(sent_at, ttl) == Observation::TooLate,
                format!(
                    "{what} for {ttl:?}, because her runtime shut down but her backend was \
                     not dropped"
                ),
                format_args!("{response} after {:?}", sent_at.elapsed()),
            )?;
        } else if probed_after >= ttl / 2 {
            observation = Observation::InTime;
        }
        sleep(ttl / 50).await;
    }
    Ok(observation)
}

/// Sleeps long enough for a running TTL to expire, allowing for clock drift and resolution.
pub(crate) async fn outlive(ttl: Duration) {
    sleep(ttl + ttl / 100 + CLOCK_STEP).await;
}

/// Runs an experiment that starts a TTL, [outlives](outlive) it, and requires the next request to
/// fail. The experiment receives the TTL and an unused name, and returns the send time of the
/// request that started the TTL.
///
/// Latency can't cause a correct store to fail, but it can hide a grace period. The experiment is
/// repeated if its last response came too late to expose a grace period.
pub(crate) async fn just_after_expiry<P: ?Sized + 'static>(
    lab: &Lab<P>,
    name: &str,
    experiment: impl AsyncFn(Duration, String) -> Result<Instant, Stop>,
) -> Verdict {
    let ttl = MISSED_TTL.min(lab.settings().max_ttl);
    for attempt in 0..LATE_ATTEMPTS {
        let sent_at = experiment(ttl, format!("{name}-{attempt}")).await?;
        if observed_within(sent_at, ttl + GRACE) == Observation::InTime {
            break;
        }
    }
    Ok(())
}

/// Requires that tokens, epochs or incarnations increase with elapsed time (K1), for both an
/// existing name and a new one. `next` returns the next value for a name. The store's clock can
/// have any starting point.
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
            "the {what} for `{name}` to be at least the store's clock in milliseconds, which \
             has advanced by {SHORT:?} since {what} {first} (a plain counter would repeat \
             after data loss)"
        );
        require(follows, expected, later)?;
    }
    Ok(())
}
