//! Judges the clock of a store by when requests were sent and answered, so that a slow machine
//! neither fails a correct store nor passes a wrong one.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::lab::{Look, SHORT, told_within, until};
use crate::report::{Stop, Verdict, require};

/// When a rival asks, in percent of the TTL.
const LOOKS: [u32; 6] = [40, 80, 86, 91, PROOF, 98];
/// A TTL must be seen to last for so many percent. A holder trusts it for 90 (T1).
const PROOF: u32 = 95;

/// Asks through the end of a TTL whose request was sent at `asked`, and was answered before now.
/// `ended` gives the answer of the store if that says that the TTL is over.
///
/// An end counts against the store only if its answer came within the TTL from `asked`. A refusal
/// counts for the store only by the time from now until its request was sent.
pub(crate) async fn lasts(
    what: &str,
    asked: Instant,
    ttl: Duration,
    mut ended: impl AsyncFnMut() -> Result<Option<String>, Stop>,
) -> Result<Look, Stop> {
    let answered = Instant::now();
    let mut look = Look::TooLate;
    for percent in LOOKS {
        until(answered, ttl * percent / 100).await;
        let sent = answered.elapsed();
        if let Some(answer) = ended().await? {
            require(
                told_within(asked, ttl) == Look::TooLate,
                format!("{what} for the whole ttl of {ttl:?}"),
                format_args!("{answer} after {:?}", asked.elapsed()),
            )?;
            break;
        }
        if sent >= ttl * PROOF / 100 {
            look = Look::Told;
        }
    }
    Ok(look)
}

/// Demands that numbers grow with the time between them (K1), for a used name and for a new one.
/// `next` gets the next number of a name. The origin of the store's clock does not matter.
pub(crate) async fn follows_the_clock(
    what: &str,
    mut next: impl AsyncFnMut(&str) -> Result<u64, Stop>,
) -> Verdict {
    let first = next("used").await?;
    sleep(SHORT).await;
    for name in ["used", "new"] {
        let later = next(name).await?;
        // Half is left to a clock that moves in steps.
        let follows = Duration::from_millis(later.saturating_sub(first)) >= SHORT / 2;
        let expected = format!(
            "the {what} of `{name}` to be at least the store's clock in milliseconds, which has \
             advanced by {SHORT:?} since the {what} {first}: a count repeats after a loss of memory"
        );
        require(follows, expected, later)?;
    }
    Ok(())
}
