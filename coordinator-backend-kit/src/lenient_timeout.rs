//! A timeout that makes allowance for a blocked runtime.

use std::future::Future;
use std::pin::pin;
use std::time::Duration;

use tokio::time::timeout;

/// The number of parts that a wait is split into.
const PARTS: u32 = 4;

/// No answer came in time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TimedOut;

/// Waits for at most `span`. While the runtime is blocked, an answer may arrive that no task can
/// read yet. So the wait is split into parts, and a blocked runtime uses up at most one of them.
pub async fn lenient_timeout<T>(
    span: Duration,
    work: impl Future<Output = T>,
) -> Result<T, TimedOut> {
    let mut work = pin!(work);
    for _ in 0..PARTS {
        if let Ok(done) = timeout(span / PARTS, &mut work).await {
            return Ok(done);
        }
    }
    Err(TimedOut)
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, duplex};
    use tokio::time::{Instant, advance, sleep};

    use super::*;

    const SPAN: Duration = Duration::from_millis(400);

    #[tokio::test(start_paused = true)]
    async fn what_never_comes_is_late_in_time() {
        let (mut silent, _other) = duplex(1);
        let began = Instant::now();
        assert_eq!(
            lenient_timeout(SPAN, silent.read_u8()).await.err(),
            Some(TimedOut)
        );
        assert_eq!(began.elapsed().as_millis(), SPAN.as_millis());
    }

    /// B9: work that blocks the thread does not cost the connection.
    #[tokio::test(start_paused = true)]
    async fn an_answer_that_nobody_could_read_is_not_late() {
        let answer = async || {
            // To a task, a blocked runtime looks like a jump of the clock.
            advance(SPAN * 2).await;
            // The task that reads the connection has yet to run.
            sleep(Duration::from_millis(1)).await;
            7
        };
        assert!(timeout(SPAN, answer()).await.is_err());
        assert_eq!(lenient_timeout(SPAN, answer()).await, Ok(7));
    }
}
