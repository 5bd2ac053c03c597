//! Warns when an open transaction holds back the watermark (U16).

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::Log;

/// How long the watermark can stall before a warning is logged.
const WARNING_AFTER: Duration = Duration::from_secs(5);
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// Tracks how long the watermark has been holding back rows, on any topic.
#[derive(Debug, Default)]
pub(super) struct StallDetector {
    watermark: u64,
    /// When to warn next, if this watermark is still holding back a row.
    warn_at: Option<Instant>,
}

impl StallDetector {
    fn is_warning_due(&mut self, watermark: u64, now: Instant) -> bool {
        if watermark != self.watermark {
            *self = Self { watermark, warn_at: Some(now + WARNING_AFTER) };
        }
        let is_due = self.warn_at.is_some_and(|at| now >= at);
        if is_due {
            self.warn_at = Some(now + WARNING_INTERVAL);
        }
        is_due
    }
}

impl Log {
    /// Records that `watermark` is holding back a row.
    pub(super) fn held_back_by(self: &Arc<Self>, watermark: u64) {
        if self.stall_detector.lock().is_warning_due(watermark, Instant::now()) {
            self.runtime.spawn(warn_about_stall(self.clone()));
        }
    }
}

async fn warn_about_stall(log: Arc<Log>) {
    let blocker = match log.blocker().await {
        Ok(blocker) => blocker,
        Err(error) => format!("unknown: {error}"),
    };
    tracing::warn!(blocker, "a long-running transaction is blocking delivery of durable messages");
}

#[cfg(test)]
mod tests {
    use super::*;

    /// U16.
    #[test]
    fn the_warning_is_repeated_each_minute_until_the_watermark_moves() {
        let start = Instant::now();
        let mut detector = StallDetector::default();
        let warnings: Vec<_> = (0..200)
            .filter(|&second| {
                let watermark = if second < 150 { 7 } else { 8 };
                detector.is_warning_due(watermark, start + Duration::from_secs(second))
            })
            .collect();
        assert_eq!(warnings, [5, 65, 125, 155]);
    }
}
