//! The due times of a cron expression in a time zone.

use std::iter::successors;

use coordinator_core::{BoxError, excerpt};
use croner::Cron;
use croner::parser::{CronParser, FixedTimeRule};
use jiff::tz::TimeZone;
use jiff::{Timestamp, ZonedDateTime};

pub(super) struct Calendar {
    pub(super) expression: String,
    pub(super) zone_name: String,
    cron: Cron,
    zone: TimeZone,
}

impl Calendar {
    pub(super) fn new(expression: &str, zone_name: &str) -> Result<Self, BoxError> {
        // As in Vixie cron, `30 2,14 * * *` names fixed times, which summer time must not drop.
        let parser = CronParser::builder().fixed_time_rule(FixedTimeRule::NoWildcard);
        // There, too, day and weekday must both match if one of them begins with `*`.
        let fields: Vec<_> = expression.split_whitespace().take(6).collect();
        let both = matches!(fields[..], [.., day, _, weekday] if day.starts_with('*') || weekday.starts_with('*'));
        let parser = parser.dom_and_dow(both);
        let cron = parser.build().parse(expression).map_err(|error| {
            // The parser's error may quote its input.
            let error = error.to_string();
            let (expression, error) = (excerpt(expression), excerpt(&error));
            format!(
                "`{expression}` is no schedule: write minute, hour, day, month and weekday, as in \
                 `0 3 * * *` or `*/5 * * * *` ({error})"
            )
        })?;
        let zone = match zone_name {
            // A small container has no database of zones.
            "UTC" => TimeZone::UTC,
            name => TimeZone::get(name).map_err(|_| {
                let name = excerpt(name);
                format!("this machine's tzdata has no time zone `{name}`: write a name such as `Europe/Berlin`")
            })?,
        };
        let calendar = Self {
            expression: expression.into(),
            zone_name: zone_name.into(),
            cron,
            zone,
        };
        match calendar.next_after(Timestamp::UNIX_EPOCH) {
            Some(_) => Ok(calendar),
            None => Err(format!(
                "`{}` is never due: name a day that exists",
                excerpt(expression)
            )
            .into()),
        }
    }

    pub(super) fn next_after(&self, time: Timestamp) -> Option<Timestamp> {
        let next = self.cron.find_next_occurrence(&self.local(time)?, false);
        Some(next.ok()?.timestamp())
    }

    /// The latest due time from the due time `first` up to `now`.
    pub(super) fn latest(&self, first: Timestamp, now: Timestamp) -> Timestamp {
        // The search backwards only saves steps. The search forwards defines what is due.
        let previous = self
            .local(now)
            .and_then(|now| self.cron.find_previous_occurrence(&now, false).ok())
            .and_then(|time| self.cron.find_previous_occurrence(&time, false).ok());
        let start = previous.map_or(first, |time| time.timestamp().max(first));
        successors(self.next_after(start), |time| self.next_after(*time))
            .take_while(|time| *time <= now)
            .last()
            .unwrap_or(first)
    }

    fn local(&self, time: Timestamp) -> Option<ZonedDateTime> {
        let whole = Timestamp::from_second(time.as_second()).ok()?;
        Some(ZonedDateTime::new(whole, self.zone.clone()))
    }
}
