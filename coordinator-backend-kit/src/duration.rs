//! Parses the durations in store URLs.

use std::time::Duration;

/// Parses a duration such as `500ms`, `90s`, `1h30m` or `7d`.
///
/// Returns `None` if the text is malformed, a number has no unit, or the total overflows.
pub(crate) fn parse_duration(text: &str) -> Option<Duration> {
    let mut rest = text;
    let mut total = 0_u64;
    loop {
        let (number, tail) = rest.split_at(rest.find(|c: char| !c.is_ascii_digit())?);
        let unit_end = tail.find(|c: char| c.is_ascii_digit());
        let (unit, tail) = tail.split_at(unit_end.unwrap_or(tail.len()));
        let unit_millis = match unit {
            "ms" => 1,
            "s" => 1_000,
            "m" => 60_000,
            "h" => 3_600_000,
            "d" => 86_400_000,
            _ => return None,
        };
        total = total.checked_add(number.parse::<u64>().ok()?.checked_mul(unit_millis)?)?;
        if tail.is_empty() {
            return Some(Duration::from_millis(total));
        }
        rest = tail;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn units_add_up() {
        for (text, millis) in [("500ms", 500), ("1h30m5s", 5_405_000), ("7d", 604_800_000)] {
            assert_eq!(parse_duration(text), Some(Duration::from_millis(millis)));
        }
    }

    #[test]
    fn malformed_text_is_rejected() {
        let overflow = "999999999999999999d";
        for text in ["", "72", "h", "-1h", "1.5h", "1h30", "1 h", "1é", overflow] {
            assert_eq!(parse_duration(text), None, "{text}");
        }
    }
}
