//! Queries several servers concurrently without waiting for dead ones.

use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use tokio::time::{Instant, timeout_at};

/// Runs requests concurrently, and returns their replies in order, with `None` for abandoned ones.
///
/// After each reply, `grace` returns how much longer to wait for the rest, or `None` if more
/// replies are required.
pub(super) async fn gather<F: Future>(
    requests: Vec<F>,
    grace: impl Fn(&[Option<F::Output>]) -> Option<Duration>,
) -> Vec<Option<F::Output>> {
    let mut replies = Vec::new();
    let mut pending = FuturesUnordered::new();
    for (index, request) in requests.into_iter().enumerate() {
        replies.push(None);
        pending.push(async move { (index, request.await) });
    }

    let mut deadline = None;
    loop {
        let next = match deadline {
            Some(deadline) => timeout_at(deadline, pending.next()).await.ok().flatten(),
            None => pending.next().await,
        };
        let Some((index, reply)) = next else {
            return replies;
        };
        replies[index] = Some(reply);
        if let Some(grace) = grace(&replies) {
            let grace_end = Instant::now() + grace;
            deadline = Some(deadline.unwrap_or(grace_end).min(grace_end));
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_grace_period_starts_with_the_first_sufficient_reply() {
        let reply_after = |seconds| async move {
            sleep(Duration::from_secs(seconds)).await;
            seconds
        };
        let grace =
            |replies: &[Option<u64>]| replies.contains(&Some(10)).then_some(Duration::from_secs(3));
        let started = Instant::now();
        let replies = gather([60, 1, 10, 12, 14].map(reply_after).into(), grace).await;
        assert_eq!(replies, [None, Some(1), Some(10), Some(12), None]);
        assert_eq!(started.elapsed().as_secs(), 13);
    }
}
