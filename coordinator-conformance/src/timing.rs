//! Judges the clock of a store by when requests were sent and answered, so that a slow machine
//! neither fails a correct store nor passes a wrong one.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::lab::{Observation, SHORT, observed_within, until};
use crate::report::{Stop, Verdict, require};

/// The times at which a rival asks, in percent of the TTL.
const LOOKS: [u32; 6] = [40, 80, 86, 91, PROOF, 98];
/// The percentage of a TTL that must be observed to last. A holder trusts it for 90 % (T1).
const PROOF: u32 = 95;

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
        // Require only half, to allow for a clock that advances in steps.
        let follows = Duration::from_millis(later.saturating_sub(first)) >= SHORT / 2;
        let expected = format!(
            "the {what} of `{name}` to be at least the store's clock in milliseconds, which has \
             advanced by {SHORT:?} since the {what} {first}: a count repeats after a loss of data"
        );
        require(follows, expected, later)?;
    }
    Ok(())
}
