//! Keeps tokens, epochs and incarnations from outrunning the server's clock (K1).

use std::time::Duration;

use coordinator_backend_kit::__private::Pacing;

use crate::data_check::DataCheck;
use crate::store_error::unsigned;

/// Delays the response that issued `number`, if that is too far ahead of the clock. The limit is
/// below the grace period, which is the only delay on a replacement server (I5).
pub(crate) async fn pace(data_check: &DataCheck, number: impl Into<u64>) {
    let clock = Duration::from_micros(unsigned(data_check.earliest_clock().unwrap_or_default()));
    Pacing::MaySkipQuarantine.pace_number(number.into(), clock, data_check.max_ttl()).await;
}
