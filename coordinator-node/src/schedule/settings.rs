//! A schedule's settings. The methods of [`Schedule`](crate::Schedule) describe each one.

use std::time::Duration;

use jiff::Timestamp;

use super::concurrency::Concurrency;

pub(super) const MAX_KEPT_RUNS: usize = 250;
const MAX_RETRY_DELAY: Duration = Duration::from_hours(1);

#[derive(Debug, Clone)]
#[expect(clippy::struct_excessive_bools, reason = "the flags are independent")]
pub(super) struct Settings {
    pub(super) skip_after: Duration,
    pub(super) timeout: Option<Duration>,
    pub(super) timeout_grace: Duration,
    pub(super) finish_timeout: Duration,
    pub(super) retries: u32,
    pub(super) retry_delay: Duration,
    pub(super) retry_interrupted: bool,
    pub(super) retry_unknown: bool,
    pub(super) survive_restarts: bool,
    pub(super) jitter: Duration,
    pub(super) keep_runs: usize,
    pub(super) spread: bool,
    pub(super) description: Option<String>,
    /// The due times up to this one belong to a schedule that this one replaces (J7).
    pub(super) starts_after: Option<Timestamp>,
    /// Whether the schedule stops once its origin names a successor (J7).
    pub(super) is_replaceable: bool,
    /// Whether a schedule set has assigned the schedule to this member alone (J5).
    pub(super) in_set: bool,
    /// Shared by the schedules of a set.
    pub(super) concurrency: Concurrency,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            skip_after: Duration::MAX,
            timeout: None,
            timeout_grace: Duration::ZERO,
            finish_timeout: Duration::ZERO,
            retries: 0,
            retry_delay: Duration::from_secs(10),
            retry_interrupted: false,
            retry_unknown: false,
            survive_restarts: false,
            jitter: Duration::ZERO,
            keep_runs: 50,
            spread: false,
            description: None,
            starts_after: None,
            is_replaceable: false,
            in_set: false,
            concurrency: Concurrency::default(),
        }
    }
}

impl Settings {
    pub(super) fn check(&self) -> Result<(), String> {
        if self.skip_after < Duration::from_secs(1) {
            let text = "the threshold for skipping late runs must be at least 1s; a lower \
                        value would also skip on-time runs";
            return Err(text.into());
        }
        if self.timeout == Some(Duration::ZERO) {
            return Err("the timeout must be greater than zero; leave it unset for no limit".into());
        }
        if !(1..=MAX_KEPT_RUNS).contains(&self.keep_runs) {
            return Err(format!(
                "the number of runs to keep must be between 1 and {MAX_KEPT_RUNS}"
            ));
        }
        Ok(())
    }

    /// Returns the delay before retrying a failure, or `None` if no retries are left.
    pub(super) fn backoff(&self, retries_used: u32) -> Option<Duration> {
        let delay = self.retry_delay.saturating_mul(2_u32.saturating_pow(retries_used));
        (retries_used < self.retries).then(|| delay.min(MAX_RETRY_DELAY.max(self.retry_delay)))
    }

    /// Returns how many times an interrupted run may be retried.
    pub(super) fn interrupted_retries(&self) -> u32 {
        if self.retry_interrupted { self.retries.max(1) } else { 0 }
    }
}
