//! Keeps tokens, epochs and incarnations from outrunning the store's clock (K1).
//!
//! A counter that is used more than once per millisecond gets ahead of the clock. After data loss
//! it restarts from the clock, which must have passed the lost values by the next grant.

use std::time::Duration;

use tokio::time::sleep;

/// The clock advances by one number in this time.
const TICK: Duration = Duration::from_millis(1);

/// How long a store waits before its next grant after data loss.
#[derive(Debug, Clone, Copy)]
pub enum Pacing {
    /// It always waits for a full quarantine.
    Quarantine,
    /// It may skip the quarantine if no running process reports the loss.
    // See I5.
    MaySkipQuarantine,
}

impl Pacing {
    /// Delays a response whose number is `lead` ahead of the clock, if that is too far. The caller
    /// holds the lease meanwhile, so this limits the key's rate across all processes.
    pub async fn pace(self, lead: Duration, max_ttl: Duration) {
        // The other half of the quarantine covers a new primary whose clock is behind (A-SKEW).
        let limit = match self {
            Self::Quarantine => max_ttl / 2,
            Self::MaySkipQuarantine => Duration::from_secs(1).min(max_ttl / 2),
        };
        if lead > limit {
            sleep(TICK).await;
        }
    }

    /// Like [`Self::pace`], given the number and the store's Unix time.
    pub async fn pace_number(self, number: u64, clock: Duration, max_ttl: Duration) {
        let lead = Duration::from_millis(number).saturating_sub(clock);
        self.pace(lead, max_ttl).await;
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_burst_is_not_delayed_until_its_lead_exceeds_the_limit() {
        for (pacing, max_ttl, highest) in [
            (Pacing::Quarantine, 30, 115_000),
            (Pacing::MaySkipQuarantine, 30, 101_000),
            (Pacing::MaySkipQuarantine, 1, 100_500),
        ] {
            let (clock, max_ttl) = (Duration::from_secs(100), Duration::from_secs(max_ttl));
            let paced = |number| pacing.pace_number(number, clock, max_ttl).now_or_never();
            assert_eq!((paced(highest), paced(highest + 1)), (Some(()), None));
        }
    }
}
