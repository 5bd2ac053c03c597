//! Runs lock cycles for a fixed time.

use std::time::{Duration, Instant};

use tokio::task::JoinSet;

use crate::messages::rate;

pub(crate) const ROUND: Duration = Duration::from_millis(700);

/// Repeatedly acquires and releases all locks concurrently for one round. Returns the total number
/// of cycles per second.
pub(crate) async fn together<L, F>(
    locks: &[L],
    once: impl Fn(L) -> F + Copy + Send + 'static,
) -> anyhow::Result<f64>
where
    L: Clone + Send + Sync + 'static,
    F: Future<Output = anyhow::Result<()>> + Send,
{
    let (began, mut running) = (Instant::now(), JoinSet::new());
    for lock in locks {
        let lock = lock.clone();
        running.spawn(async move {
            let mut count = 0_u64;
            while began.elapsed() < ROUND {
                once(lock.clone()).await?;
                count += 1;
            }
            anyhow::Ok(count)
        });
    }
    let mut count = 0;
    while let Some(done) = running.join_next().await {
        count += done??;
    }
    Ok(rate(count, began.elapsed()))
}
