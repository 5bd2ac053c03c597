//! Looks up time zones, and converts matching local times to due times.
//!
//! croner only sees local times, because its own conversion drops a run whose daylight saving gap
//! ends on another day.

use coordinator_core::__private::excerpt;
use croner::{Cron, JobType};
use jiff::civil::DateTime;
use jiff::tz::{TimeZone, TimeZoneDatabase};
use jiff::{SignedDuration, Timestamp};

use super::error::CalendarError;

/// Names for UTC, which work without a database.
const UTC_NAMES: [&str; 4] = ["UTC", "Etc/UTC", "GMT", "Etc/GMT"];
/// A zone that every complete database has.
const EXAMPLE: &str = "Europe/Berlin";
/// An upper bound on the difference between two UTC offsets.
const MAX_SHIFT: SignedDuration = SignedDuration::from_hours(52);
const SECOND: SignedDuration = SignedDuration::from_secs(1);

pub(super) fn find(database: &TimeZoneDatabase, name: &str) -> Result<TimeZone, CalendarError> {
    if UTC_NAMES.iter().any(|utc| utc.eq_ignore_ascii_case(name)) {
        return Ok(TimeZone::UTC);
    }
    // Some images ship a database with nothing but UTC, so checking for an empty one isn't enough.
    database.get(name).map_err(|_| match database.get(EXAMPLE) {
        Ok(_) => CalendarError::UnknownTimeZone {
            name: excerpt(name).to_string(),
            suggestion: same_city(database, name).unwrap_or_else(|| EXAMPLE.into()),
        },
        Err(_) => CalendarError::MissingTimeZoneDatabase { name: excerpt(name).to_string() },
    })
}

/// Finds the zone that a name such as `New York` or `Europe/Tokyo` probably refers to.
fn same_city(database: &TimeZoneDatabase, name: &str) -> Option<String> {
    let city = name.rsplit('/').next()?.trim().replace(' ', "_");
    let suffix = format!("/{}", city.to_lowercase());
    database
        .available()
        .map(|zone| zone.as_str().to_owned())
        .filter(|zone| zone.to_lowercase().ends_with(&suffix))
        .min_by_key(String::len)
}

/// Returns the first due time at or after `from`, which must be a whole second.
pub(super) fn first_due(cron: &Cron, zone: &TimeZone, mut from: Timestamp) -> Option<Timestamp> {
    // Each iteration searches one period with a constant offset.
    loop {
        let offset = zone.to_offset(from);
        let start = match cron.determine_job_type() {
            JobType::FixedTime => first_unreached(zone, from)?,
            JobType::IntervalWildcard => offset.to_datetime(from),
        };
        // In its last year, croner finds some matches and misses others.
        let local = cron
            .find_next_occurrence(&start, true)
            .ok()
            .filter(|local| i32::from(local.year()) < croner::YEAR_UPPER_LIMIT);
        // A match before `from` is in the gap that ends there.
        let due = local.and_then(|local| Some(offset.to_timestamp(local).ok()?.max(from)));

        let period_end =
            zone.following(from).map(|transition| transition.timestamp()).find(|time| *time > from);
        let Some(period_end) = period_end else {
            return due;
        };
        if due.is_some_and(|due| due < period_end) {
            return due;
        }
        from = if period_end.duration_since(from) < MAX_SHIFT {
            // The clock may go back to before `start`, where we haven't searched.
            period_end
        } else {
            period_end.max(due?.checked_sub(MAX_SHIFT).ok()?)
        };
    }
}

/// Returns the earliest local time that the clock hadn't reached before `time`. Searching from
/// there includes the times that were just skipped, and excludes those that are being repeated.
fn first_unreached(zone: &TimeZone, time: Timestamp) -> Option<DateTime> {
    let reached_before = |time: Timestamp| {
        let offset = zone.to_offset(time.checked_sub(SECOND).ok()?);
        Some(offset.to_datetime(time))
    };
    let last_transition = zone.preceding(time).next().map(|transition| transition.timestamp());
    reached_before(time).max(last_transition.and_then(reached_before))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_utc_works_without_a_database() {
        let database = TimeZoneDatabase::none();
        for name in ["UTC", "utc", "Etc/UTC", "GMT"] {
            assert!(find(&database, name).is_ok(), "{name}");
        }
        let error = find(&database, "Europe/Berlin").unwrap_err().to_string();
        assert!(error.contains("install the `tzdata` package"), "{error}");
    }
}
