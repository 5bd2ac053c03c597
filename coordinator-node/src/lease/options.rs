//! Settings that elections and locks share.

use std::time::Duration;

use coordinator_core::BoxError;
use coordinator_core::trust::LeaseTiming;

/// The TTL and the margin that follow from a configuration.
pub(crate) fn lease_timing(
    ttl: Duration,
    margin: Option<Duration>,
) -> Result<LeaseTiming, BoxError> {
    let trust = match margin {
        Some(margin) => LeaseTiming::with_margin(ttl, margin),
        None => LeaseTiming::new(ttl),
    };
    Ok(trust?)
}

/// Rejects spans of zero, which would end work that has just begun.
pub(crate) fn check_spans(
    drain_timeout: Option<Duration>,
    stall_limit: Option<Duration>,
) -> Result<(), BoxError> {
    for (what, span) in [
        ("drain_timeout", drain_timeout),
        ("stall_limit", stall_limit),
    ] {
        if span.is_some_and(|span| span.is_zero()) {
            return Err(
                format!("a {what} of 0s is not allowed: choose more, or leave it out").into(),
            );
        }
    }
    Ok(())
}
