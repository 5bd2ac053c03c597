//! The fields of a cron expression: their values, step limits and wrapping ranges.

use coordinator_core::__private::excerpt;

/// The characters that can separate the values in a field.
const SEPARATORS: [char; 5] = [',', '-', '/', '#', '+'];

pub(super) struct Field {
    name: &'static str,
    min: u64,
    max: u64,
    /// How many values pass before the field repeats. Years don't repeat.
    cycle: Option<u64>,
    /// Names for the values, starting at `min`. croner only accepts their first three letters.
    names: &'static [&'static str],
    /// The matching `@every` unit. Months and years have none because their length varies.
    unit: Option<char>,
}

pub(super) const FIELDS: [Field; 7] = [
    Field::new("second", 0, 59, Some('s')),
    Field::new("minute", 0, 59, Some('m')),
    Field::new("hour", 0, 23, Some('h')),
    Field::new("day", 1, 31, Some('d')),
    Field {
        names: &[
            "JANUARY",
            "FEBRUARY",
            "MARCH",
            "APRIL",
            "MAY",
            "JUNE",
            "JULY",
            "AUGUST",
            "SEPTEMBER",
            "OCTOBER",
            "NOVEMBER",
            "DECEMBER",
        ],
        ..Field::new("month", 1, 12, None)
    },
    Field {
        // Both 0 and 7 are Sunday.
        cycle: Some(7),
        names: &["SUNDAY", "MONDAY", "TUESDAY", "WEDNESDAY", "THURSDAY", "FRIDAY", "SATURDAY"],
        ..Field::new("weekday", 0, 7, Some('d'))
    },
    Field { cycle: None, ..Field::new("year", 1, 5_000, None) },
];

impl Field {
    const fn new(name: &'static str, min: u64, max: u64, unit: Option<char>) -> Self {
        Self { name, min, max, cycle: Some(max - min + 1), names: &[], unit }
    }

    /// Rejects a step that is longer than the field's cycle, since it would match once per cycle.
    pub(super) fn check_steps(&self, text: &str) -> Result<(), String> {
        let Some(cycle) = self.cycle else {
            return Ok(());
        };
        // `0 0 */100,1-7 * MON` is a common idiom for the first Monday of the month. The first
        // entry is only there to make the field start with `*`.
        let has_placeholder = self.unit == Some('d') && text.starts_with('*') && text.contains(',');
        let mut entries = text.split(',');
        if has_placeholder {
            entries.next();
        }
        let invalid_step = entries
            .filter_map(|entry| entry.split_once('/'))
            .filter_map(|(_range, step)| number(step))
            .find(|step| !(1..=cycle).contains(step));
        let Some(step) = invalid_step else {
            return Ok(());
        };

        let limit = format!("a step in the {} field must be between 1 and {cycle}", self.name);
        Err(match (step, self.unit) {
            (0, _) => limit,
            (_, Some(unit)) => format!("{limit}; use `@every {step}{unit}` instead"),
            (_, None) => format!(
                "{limit}; use an interval in days instead, such as `@every {}d`",
                step.saturating_mul(365) / 12
            ),
        })
    }

    /// Rewrites full names, `5/15` and ranges such as `22-2`, and leaves everything else unchanged.
    pub(super) fn simplify(&self, text: &str) -> String {
        let text = self.abbreviate(text);
        // A leading `+` on the weekday requires the day to match too.
        let (prefix, list) = match text.strip_prefix('+') {
            Some(list) => ("+", list),
            None => ("", text.as_str()),
        };
        let entries: Vec<_> = list
            .split(',')
            .map(|entry| {
                self.expand_wrapping_range(entry)
                    .or_else(|| self.close_range(entry))
                    .unwrap_or_else(|| entry.into())
            })
            .collect();
        format!("{prefix}{}", entries.join(","))
    }

    /// Rewrites a range that wraps around as a list, so the hours `22-1` become
    /// `22-22,23-23,0-0,1-1`. Each value keeps the entry's `/step` or `#nth` suffix. Returns `None`
    /// if the entry isn't a valid wrapping range.
    fn expand_wrapping_range(&self, entry: &str) -> Option<String> {
        let (range, suffix) = entry.split_at(entry.find(['/', '#']).unwrap_or(entry.len()));
        let (start, end) = range.split_once('-')?;
        let start = self.value(start)?;
        let end = self.value(end)?;
        let cycle = self.cycle?;
        let step = match suffix.strip_prefix('/') {
            Some(step) => step.split('#').next()?.parse().ok()?,
            None => 1,
        };
        if start <= end || step == 0 {
            return None;
        }

        let entries: Vec<_> = (start..=end + cycle)
            .step_by(step)
            .map(|value| {
                let value = (value - self.min) % cycle + self.min;
                // Keep the step, because it determines how daylight saving changes are handled.
                format!("{value}-{value}{suffix}")
            })
            .collect();
        Some(entries.join(","))
    }

    /// Describes what to write instead of `text`, which is invalid.
    pub(super) fn explain(&self, text: &str) -> String {
        let Self { name, min, max, .. } = self;
        let names = match self.names {
            [first, .., last] => format!(" or {}-{}", &first[..3], &last[..3]),
            _ => String::new(),
        };
        let text = excerpt(text);
        format!("`{text}` is not valid in the {name} field; use values in {min}-{max}{names}")
    }

    /// Rewrites `5/15` as `5-59/15`.
    fn close_range(&self, entry: &str) -> Option<String> {
        let (start, step) = entry.split_once('/')?;
        let start = self.value(start)?;
        // A step over the weekdays ends on Saturday, not on the second number for Sunday.
        let end = self.cycle.map_or(self.max, |cycle| self.min + cycle - 1);
        Some(format!("{start}-{}/{step}", end.max(start)))
    }

    fn abbreviate(&self, text: &str) -> String {
        let shorten = |part: &str| {
            let word = part.trim_end_matches(SEPARATORS);
            let full_name = self
                .names
                .iter()
                .find(|name| word.len() > 3 && name.starts_with(&word.to_ascii_uppercase()));
            match full_name {
                Some(name) => format!("{}{}", &name[..3], &part[word.len()..]),
                None => part.into(),
            }
        };
        text.split_inclusive(SEPARATORS).map(shorten).collect()
    }

    fn value(&self, text: &str) -> Option<u64> {
        self.names
            .iter()
            .zip(self.min..)
            .find_map(|(name, value)| name[..3].eq_ignore_ascii_case(text).then_some(value))
            .or_else(|| number(text).filter(|value| (self.min..=self.max).contains(value)))
    }
}

fn number(text: &str) -> Option<u64> {
    if text.starts_with('+') {
        return None;
    }
    text.parse().ok()
}
