//! The rows of a schedule set, and the items that carry them to their members.

use std::collections::BTreeMap;
use std::fmt::Display;

use coordinator_core::__private::check_item;
use coordinator_core::check_name;

use super::calendar::Calendar;
use super::record::PREFIX;

const DUPLICATE: &str = "it is listed twice with different times; give each row its own name";

/// One schedule of a [`ScheduleSet`](crate::ScheduleSet).
///
/// A `(name, cron)` or `(name, cron, time_zone)` tuple converts into a row. The name can be a string,
/// an integer or a UUID.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ScheduleRow {
    pub(super) name: String,
    pub(super) cron: String,
    /// Empty if the set's time zone applies.
    time_zone: String,
}

impl ScheduleRow {
    /// Creates a row. `cron` is an expression, as for [`Node::schedule`](crate::Node::schedule).
    pub fn new(name: impl Display, cron: impl Into<String>) -> Self {
        Self { name: name.to_string(), cron: cron.into(), time_zone: String::new() }
    }

    /// Sets the time zone by its IANA name. If this is unset or empty, the set's time zone applies.
    #[must_use]
    pub fn time_zone(mut self, name: impl Into<String>) -> Self {
        self.time_zone = name.into();
        self
    }

    pub(super) fn time_zone_or<'a>(&'a self, default: &'a str) -> &'a str {
        if self.time_zone.is_empty() { default } else { &self.time_zone }
    }

    /// The item carries the whole row, so an edit replaces it. This is a stored format.
    fn to_item(&self) -> String {
        format!("{}|{}|{}", self.name, self.cron, self.time_zone)
    }

    pub(super) fn from_item(item: &str) -> Option<Self> {
        let (rest, time_zone) = item.rsplit_once('|')?;
        let (name, cron) = rest.rsplit_once('|')?;
        Some(Self::new(name, cron).time_zone(time_zone))
    }

    pub(super) fn name_in(item: &str) -> &str {
        item.rsplitn(3, '|').last().unwrap_or(item)
    }

    fn check_lengths(&self, set: &str) -> Result<(), String> {
        check_item(&self.name)?;
        check_item(&self.to_item())?;
        let election = format!("{PREFIX}{set}/{}", self.name);
        check_name("election", &election).map_err(|error| error.to_string())
    }
}

impl<N: Display, C: Into<String>> From<(N, C)> for ScheduleRow {
    fn from((name, cron): (N, C)) -> Self {
        Self::new(name, cron)
    }
}

impl<N: Display, C: Into<String>> From<(N, C, &str)> for ScheduleRow {
    fn from((name, cron, time_zone): (N, C, &str)) -> Self {
        Self::new(name, cron).time_zone(time_zone)
    }
}

impl<N: Display, C: Into<String>> From<(N, C, String)> for ScheduleRow {
    fn from((name, cron, time_zone): (N, C, String)) -> Self {
        Self::new(name, cron).time_zone(time_zone)
    }
}

impl<N: Display, C: Into<String>> From<(N, C, Option<String>)> for ScheduleRow {
    fn from((name, cron, time_zone): (N, C, Option<String>)) -> Self {
        Self::new(name, cron).time_zone(time_zone.unwrap_or_default())
    }
}

/// A set's rows after validation. One tenant's mistake must not affect the rest.
#[derive(Default)]
pub(super) struct CheckedRows {
    /// The items of the valid rows.
    pub(super) items: Vec<String>,
    /// The names of the other rows, and what is wrong with each.
    pub(super) invalid: BTreeMap<String, String>,
}

impl CheckedRows {
    pub(super) fn new(set: &str, default_zone: &str, rows: &[ScheduleRow]) -> Self {
        let mut calendars = BTreeMap::new();
        let mut by_name = BTreeMap::new();
        for row in rows {
            let time_zone = row.time_zone_or(default_zone);
            let calendar = calendars.entry((&row.cron, time_zone)).or_insert_with(|| {
                Calendar::new(&row.cron, time_zone).map(drop).map_err(|error| error.to_string())
            });
            let item =
                calendar.clone().and_then(|()| row.check_lengths(set)).map(|()| row.to_item());
            let first = by_name.entry(&row.name).or_insert_with(|| item.clone());
            if *first != item {
                *first = Err(DUPLICATE.into());
            }
        }

        let mut checked = Self::default();
        for (name, item) in by_name {
            match item {
                Ok(item) => checked.items.push(item),
                Err(error) => {
                    checked.invalid.insert(name.clone(), error);
                }
            }
        }
        checked
    }
}
