//! The run folder's copy of the store's `max_ttl`. The database also stores the value, but may be
//! lost while leases are held (I4).

use std::time::Duration;

use coordinator_core::MIN_TTL;

/// Formats the value as older versions expect it. They compare the text with their own.
pub(crate) fn format(max_ttl: Duration) -> String {
    format!("{max_ttl:?}")
}

/// The inverse of `format`. Returns `None` if the text isn't a valid `max_ttl`.
pub(crate) fn parse(text: &str) -> Option<Duration> {
    let seconds = match text.strip_suffix("ms") {
        Some(millis) => millis.parse::<f64>().ok()? / 1000.0,
        None => text.strip_suffix('s')?.parse().ok()?,
    };
    let max_ttl = Duration::try_from_secs_f64(seconds).ok()?;
    (max_ttl >= MIN_TTL).then_some(max_ttl)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_valid_value_is_read_back_exactly() {
        for nanos in [200_000_000, 333_333_333, 1_500_000_000, 86_399_999_999_999] {
            let max_ttl = Duration::from_nanos(nanos);
            assert_eq!(parse(&format(max_ttl)), Some(max_ttl));
        }
        for text in ["", "0ns", "30", "-1s", "1ms"] {
            assert_eq!(parse(text), None, "{text}");
        }
    }
}
