//! Tries several hosts or addresses so that a dead one doesn't delay the others (P23).

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use tokio::time::{Instant, sleep, sleep_until};

/// How long to wait for a candidate before starting the next one in parallel.
const HEAD_START: Duration = Duration::from_millis(500);
/// The delay before retrying a failed candidate.
const RETRY_DELAY: Duration = Duration::from_millis(250);

/// Tries the candidates in order and returns the first successful result. Each attempt starts when
/// the previous one fails or its head start elapses.
///
/// Failed candidates are retried while another one hangs, because a standby may be promoted in the
/// meantime. Gives up once every candidate has failed. If an error satisfies `is_conclusive`, the
/// remaining candidates get only one more head start interval. On failure, returns each failed
/// candidate's last error.
pub(super) async fn race<C: Copy + Ord, T, E, F: Future<Output = Result<T, E>>>(
    candidates: &[C],
    attempt: impl Fn(C) -> F,
    is_conclusive: impl Fn(&E) -> bool,
) -> Result<(C, T), BTreeMap<C, E>> {
    let attempt = &attempt;
    let run = |candidate, delay| async move {
        if let Some(delay) = delay {
            sleep(delay).await;
        }
        (candidate, attempt(candidate).await)
    };

    let mut untried = candidates.iter();
    let mut running = FuturesUnordered::new();
    let mut errors = BTreeMap::new();
    let mut pending_first_attempts = 0_usize;
    let mut next_start = Instant::now();
    let mut give_up_at = None;
    loop {
        if next_start <= Instant::now()
            && let Some(candidate) = untried.next()
        {
            running.push(run(*candidate, None));
            pending_first_attempts += 1;
            next_start = Instant::now() + HEAD_START;
        }
        if pending_first_attempts == 0 {
            return Err(errors);
        }

        let (candidate, result) = tokio::select! {
            biased;
            Some(finished) = running.next() => finished,
            () = sleep_until(next_start), if untried.len() > 0 => continue,
            () = sleep_until(give_up_at.unwrap_or(next_start)), if give_up_at.is_some() => {
                return Err(errors);
            }
        };
        let error = match result {
            Ok(value) => return Ok((candidate, value)),
            Err(error) => error,
        };
        if is_conclusive(&error) {
            give_up_at.get_or_insert(Instant::now() + HEAD_START);
        }
        let was_first_attempt = errors.insert(candidate, error).is_none();
        if was_first_attempt {
            pending_first_attempts -= 1;
            next_start = Instant::now();
        }
        running.push(run(candidate, Some(RETRY_DELAY)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(10);
    const PROMOTION: Duration = Duration::from_millis(1_250);

    /// Returns the winner or the number of failed candidates, and the elapsed time.
    async fn outcome(hosts: &[&'static str]) -> (Result<&'static str, usize>, Duration) {
        let start = Instant::now();
        let attempt = |host| async move {
            match host {
                "dead" => sleep(TIMEOUT).await,
                "promoted" if start.elapsed() >= PROMOTION => return Ok(()),
                "primary" | "other primary" => return Ok(()),
                _ => {}
            }
            Err(host)
        };
        let result = race(hosts, attempt, |error| *error == "pooler").await;
        let result = result.map(|(host, ())| host).map_err(|errors| errors.len());
        (result, start.elapsed())
    }

    #[tokio::test(start_paused = true)]
    async fn responsive_hosts_are_tried_in_order_without_delay() {
        let hosts = ["standby", "primary", "other primary"];
        assert_eq!(outcome(&hosts).await, (Ok("primary"), Duration::ZERO));
        let hosts = ["standby", "pooler"];
        assert_eq!(outcome(&hosts).await, (Err(2), Duration::ZERO));
    }

    /// P23
    #[tokio::test(start_paused = true)]
    async fn a_dead_host_costs_only_its_head_start() {
        let hosts = ["dead", "primary"];
        assert_eq!(outcome(&hosts).await, (Ok("primary"), HEAD_START));
        assert_eq!(outcome(&["dead", "pooler"]).await, (Err(1), HEAD_START * 2));
    }

    #[tokio::test(start_paused = true)]
    async fn a_promotion_is_noticed_while_the_dead_host_hangs() {
        let hosts = ["dead", "promoted"];
        assert_eq!(outcome(&hosts).await, (Ok("promoted"), PROMOTION));
        assert_eq!(outcome(&["dead", "standby"]).await, (Err(2), TIMEOUT));
    }
}
