//! A timeout that tolerates a blocked runtime.

use std::future::{Future, pending};
use std::pin::pin;
use std::time::Duration;

use tokio::time::timeout;

/// The number of intervals a timeout is split into.
const PARTS: u32 = 4;

/// The timeout elapsed before the future completed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TimedOut;

/// Runs `work` with a timeout, without mistaking a blocked runtime for an unresponsive server.
///
/// A response may arrive while the runtime is blocked and unable to read it. The timeout is
/// therefore split into intervals, and a stall of any length consumes only one of them.
pub async fn lenient_timeout<T>(
    duration: Duration,
    work: impl Future<Output = T>,
) -> Result<T, TimedOut> {
    let mut work = pin!(work);
    for _ in 0..PARTS {
        if let Ok(output) = timeout(duration / PARTS, &mut work).await {
            return Ok(output);
        }
    }
    Err(TimedOut)
}

/// Sleeps in a way that lets a runtime that was blocked read its sockets first.
pub async fn lenient_sleep(duration: Duration) {
    lenient_timeout(duration, pending::<()>()).await.ok();
}

/// Like [`lenient_timeout`], but starts over for as long as `progress` keeps changing. Use it for a
/// response that may be queued behind other data.
pub async fn timeout_without_progress<F: Future>(
    limit: Duration,
    progress: impl Fn() -> u64,
    future: F,
) -> Option<F::Output> {
    let mut future = pin!(future);
    loop {
        let before = progress();
        let output = lenient_timeout(limit, &mut future).await.ok();
        if output.is_some() || progress() == before {
            return output;
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, duplex};
    use tokio::time::{Instant, advance, sleep};

    use super::*;

    const TIMEOUT: Duration = Duration::from_millis(400);

    #[tokio::test(start_paused = true)]
    async fn a_pending_future_times_out_on_schedule() {
        let (mut silent, _other) = duplex(1);
        let began = Instant::now();
        assert_eq!(lenient_timeout(TIMEOUT, silent.read_u8()).await.err(), Some(TimedOut));
        assert_eq!(began.elapsed().as_millis(), TIMEOUT.as_millis());
    }

    /// B9: blocking the thread must not drop the connection.
    #[tokio::test(start_paused = true)]
    async fn a_blocked_runtime_does_not_cause_a_timeout() {
        let response = async || {
            // To a task, a blocked runtime looks like a clock jump.
            advance(TIMEOUT * 2).await;
            // The task that reads from the connection hasn't run yet.
            sleep(Duration::from_millis(1)).await;
            7
        };
        assert!(timeout(TIMEOUT, response()).await.is_err());
        assert_eq!(lenient_timeout(TIMEOUT, response()).await, Ok(7));
    }
}
