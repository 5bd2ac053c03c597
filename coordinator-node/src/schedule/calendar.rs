//! Computes due times from an expression and a time zone.

mod cron;
mod error;
mod field;
mod zone;

use std::sync::Arc;

use coordinator_core::__private::excerpt;
use croner::Cron;
use jiff::tz::TimeZone;
use jiff::{Span, SpanRelativeTo, Timestamp};

pub use self::error::CalendarError;

/// Bounds the parsing time. Listing every value of the first six fields takes under 600 bytes.
const MAX_EXPRESSION_BYTES: usize = 4_096;
/// The start of 2025. Validation uses a fixed time so that it doesn't depend on the clock.
const RECENT_SECOND: i64 = 1_735_689_600;

/// The due times of a schedule. Use it to validate an expression or to preview its runs.
///
/// ```
/// use coordinator_node::Calendar;
///
/// let calendar = Calendar::new("0 3 * * FRI-MON", "UTC")?;
/// let tuesday = "2027-01-05T12:00Z".parse()?;
/// assert_eq!(calendar.next_after(tuesday), Some("2027-01-08T03:00Z".parse()?));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
///
/// # Expressions
/// | Form | Meaning |
/// |---|---|
/// | `30 2 * * MON` | Minute, hour, day, month and weekday. A sixth field adds seconds at the start, and a seventh adds the year at the end. |
/// | `1,15`, `9-17`, `*/5`, `9-17/2`, `5/15` | Lists, ranges and steps. A step restarts with its field, so `*/45` means minutes 0 and 45, and `*/90` is an error. |
/// | `22-2`, `FRI-MON`, `November-February` | Ranges that wrap around. A step continues across the wrap, counting 31 days in every month. |
/// | `L`, `15W`, `FRI#2`, `FRI#L` | The last day, the weekday nearest the 15th, and the second and last Friday of the month. |
/// | `@hourly`, `@daily`, `@midnight`, `@weekly`, `@monthly`, `@yearly` | The start of each period. Weeks start on Sunday. |
/// | `@every 90m`, `@every 1h30m`, `@every 2d` | Multiples of the interval since the Unix epoch, regardless of the time zone. A day is 24 hours. |
/// | `0 3 * * 1-5; 0 5 * * 6,0` | Due whenever any of the expressions is. |
///
/// As in Vixie cron, a date is due if its day or its weekday matches. If either field starts with
/// `*`, both must match.
///
/// # Daylight saving time
/// A fixed time of day that the clock skips is due right after the gap, even if that is on the next
/// day. One that occurs twice is only due the first time. An expression with `*` or a step in its
/// second, minute or hour field is due whenever the local time matches.
#[derive(Debug, Clone)]
pub struct Calendar {
    expression: String,
    zone_name: String,
    rules: Vec<Rule>,
    zone: TimeZone,
}

#[derive(Debug, Clone)]
enum Rule {
    Cron(Arc<Cron>),
    Every { seconds: i64 },
}

impl Calendar {
    /// Parses an expression. `time_zone` is an IANA name, such as `UTC` or `Europe/Berlin`.
    ///
    /// # Errors
    /// Fails if the expression is invalid or never due, or if the time zone is unknown. Zones other
    /// than UTC require the system's time zone database.
    pub fn new(expression: &str, time_zone: &str) -> Result<Self, CalendarError> {
        let bytes = expression.len();
        if bytes > MAX_EXPRESSION_BYTES {
            let reason = format!("it is {bytes} bytes long; the limit is {MAX_EXPRESSION_BYTES}");
            return Err(invalid(expression, reason));
        }
        if expression.contains("TZ=") {
            let reason = "set the time zone separately, with `time_zone` or `--time-zone`";
            return Err(invalid(expression, reason.into()));
        }
        let zone = zone::find(jiff::tz::db(), time_zone)?;
        let rules = expression
            .split(';')
            .map(|part| match part.trim() {
                "" if expression.contains(';') => {
                    Err(invalid(expression, "remove the extra `;`".into()))
                }
                part => Rule::new(part, &zone),
            })
            .collect::<Result<_, _>>()?;
        Ok(Self { expression: expression.into(), zone_name: time_zone.into(), rules, zone })
    }

    /// Returns the expression as it was written.
    pub fn expression(&self) -> &str {
        &self.expression
    }

    /// Returns the time zone's name as it was written.
    pub fn time_zone(&self) -> &str {
        &self.zone_name
    }

    /// Returns the first due time strictly after `time`, or `None` if there are no more. Due times
    /// are whole seconds.
    pub fn next_after(&self, time: Timestamp) -> Option<Timestamp> {
        self.next_after_second(floor(time))
    }

    /// Returns the latest due time in `first..=now`, or `first` if there is none.
    pub(super) fn latest(&self, first: Timestamp, now: Timestamp) -> Timestamp {
        // Bisecting the forward search guarantees that both directions agree.
        let mut latest = first;
        let mut limit = floor(now);
        while floor(latest) < limit {
            let middle = floor(latest) + (limit - floor(latest)) / 2;
            match self.next_after_second(middle) {
                Some(due) if due <= now => latest = due,
                _ => limit = middle,
            }
        }
        latest
    }

    /// Returns the time zone's offset from UTC at `time`, in seconds.
    pub(super) fn offset_at(&self, time: Timestamp) -> i32 {
        self.zone.to_offset(time).seconds()
    }

    fn next_after_second(&self, second: i64) -> Option<Timestamp> {
        self.rules.iter().filter_map(|rule| rule.next_after(second, &self.zone)).min()
    }
}

impl Rule {
    fn new(expression: &str, zone: &TimeZone) -> Result<Self, CalendarError> {
        let rule = Self::parse(expression).map_err(|reason| invalid(expression, reason))?;
        let since = match &rule {
            // A schedule for specific years stays valid after its last run.
            Self::Cron(cron) if !cron.pattern.years.from_wildcard => 0,
            Self::Cron(_) | Self::Every { .. } => RECENT_SECOND,
        };
        match rule.next_after(since, zone) {
            Some(_) => Ok(rule),
            None => Err(CalendarError::NeverDue { expression: excerpt(expression).to_string() }),
        }
    }

    fn next_after(&self, second: i64, zone: &TimeZone) -> Option<Timestamp> {
        match self {
            Self::Cron(cron) => {
                zone::first_due(cron, zone, Timestamp::from_second(second + 1).ok()?)
            }
            Self::Every { seconds } => {
                Timestamp::from_second((second.div_euclid(*seconds) + 1) * seconds).ok()
            }
        }
    }

    fn parse(expression: &str) -> Result<Self, String> {
        let words: Vec<_> = expression.split_whitespace().collect();
        match &words[..] {
            [first, interval @ ..] if first.eq_ignore_ascii_case("@every") => {
                Self::every(&interval.join(" "))
            }
            fields => Ok(Self::Cron(Arc::new(cron::parse(fields)?))),
        }
    }

    fn every(interval: &str) -> Result<Self, String> {
        let interval = interval
            .parse::<Span>()
            .and_then(|span| span.to_duration(SpanRelativeTo::days_are_24_hours()))
            .map_err(|_| "expected an interval such as `30s`, `90m`, `1h30m` or `2d`")?;
        match (interval.as_secs(), interval.subsec_nanos()) {
            (..=0, _) => Err("the interval must be at least 1s".into()),
            (seconds, 0) => Ok(Self::Every { seconds }),
            _ => Err("the interval must be a whole number of seconds".into()),
        }
    }
}

fn invalid(expression: &str, reason: String) -> CalendarError {
    let expression = excerpt(expression).to_string();
    CalendarError::InvalidExpression { expression, reason }
}

/// Rounds down to a Unix second, unlike `as_second`, which rounds toward zero.
fn floor(time: Timestamp) -> i64 {
    if time.subsec_nanosecond() < 0 { time.as_second() - 1 } else { time.as_second() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cron_expressions_end_with_the_year_4999() {
        let calendar = Calendar::new("0 4,5 * * * *", "UTC").unwrap();
        for time in ["4999-12-31T23:59:58Z", "5000-01-01T02:02:00Z"] {
            assert_eq!(calendar.next_after(time.parse().unwrap()), None);
        }
    }

    #[test]
    fn latest_finds_the_last_due_time_of_a_long_outage() {
        let at = |text: &str| text.parse::<Timestamp>().unwrap();
        let first = at("2001-02-03T04:05:06Z");
        for (expression, now, expected) in [
            ("* * * * * *", "2027-06-01T12:00:00.9Z", at("2027-06-01T12:00Z")),
            ("@every 90m", "2027-06-01T02:59:59Z", at("2027-06-01T01:30Z")),
            ("@daily", "2027-06-01T00:00Z", at("2027-06-01T00:00Z")),
            ("0 0 0 1 1 * 2010", "2027-06-01T00:00Z", at("2010-01-01T00:00Z")),
            ("@daily", "2001-02-03T23:59:59.9Z", first),
            ("@daily", "1999-01-01T00:00Z", first),
        ] {
            let calendar = Calendar::new(expression, "UTC").unwrap();
            assert_eq!(calendar.latest(first, at(now)), expected, "{expression}");
        }
    }
}
