//! Warns when an open transaction holds back the watermark (U16).

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::Log;

/// How long the watermark can stall before a warning is logged.
const WARNING_AFTER: Duration = Duration::from_secs(5);

/// Tracks how long the watermark has been holding back rows, on any topic.
#[derive(Debug, Default)]
pub(super) struct StallDetector {
    watermark: u64,
    /// When this watermark first held back a row. `None` once the warning has been logged.
    since: Option<Instant>,
}

impl StallDetector {
    fn is_warning_due(&mut self, watermark: u64) -> bool {
        if watermark != self.watermark {
            *self = Self { watermark, since: Some(Instant::now()) };
        }
        self.since.take_if(|since| since.elapsed() >= WARNING_AFTER).is_some()
    }
}

impl Log {
    /// Records that `watermark` is holding back a row.
    pub(super) fn held_back_by(self: &Arc<Self>, watermark: u64) {
        if self.stall_detector.lock().is_warning_due(watermark) {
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
