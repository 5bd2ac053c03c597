//! Parses cron expressions with croner, and explains what is wrong with invalid ones.

use croner::Cron;
use croner::parser::{CronParser, FixedTimeRule};

use super::field::FIELDS;

const EXPECTED_FIELDS: &str = "expected minute, hour, day, month and weekday, as in `0 3 * * *` \
    or `*/5 * * * *`, or an interval such as `@every 90m`";
const EXPECTED_NICKNAME: &str = "expected @hourly, @daily, @midnight, @weekly, @monthly, @yearly \
    or an interval such as `@every 90m`";
const NO_REBOOT: &str = "a fleet has no single boot time; start the job from your service \
    manager, under a lock or an election if only one copy may run";

const DAY_FIELD: usize = 3;
const WEEKDAY_FIELD: usize = 5;

/// Which fields a date must match to be due.
#[derive(Clone, Copy, PartialEq)]
enum DateMatch {
    DayOrWeekday,
    DayAndWeekday,
}

pub(super) fn parse(words: &[&str]) -> Result<Cron, String> {
    match words {
        [first, ..] if first.eq_ignore_ascii_case("@reboot") => Err(NO_REBOOT.into()),
        [first, ..] if first.starts_with('@') => parser(DateMatch::DayOrWeekday)
            .parse(&words.join(" "))
            .map_err(|_| EXPECTED_NICKNAME.into()),
        _ => match words.len() {
            5 => parse_fields(&[&["0"], words].concat()),
            6 | 7 => parse_fields(words),
            _ => Err(EXPECTED_FIELDS.into()),
        },
    }
}

/// Parses six or seven fields, starting with the seconds.
fn parse_fields(words: &[&str]) -> Result<Cron, String> {
    let fields = words
        .iter()
        .enumerate()
        .map(|(index, text)| normalize(index, text))
        .collect::<Result<Vec<_>, _>>()?;
    // As in Vixie cron, the day and weekday must both match if either starts with `*`.
    let has_wildcard = words[DAY_FIELD].starts_with('*') || words[WEEKDAY_FIELD].starts_with('*');
    let date_match = if has_wildcard { DateMatch::DayAndWeekday } else { DateMatch::DayOrWeekday };
    parser(date_match).parse(&fields.join(" ")).map_err(|_| EXPECTED_FIELDS.into())
}

/// Validates a field, and rewrites it in the syntax that croner accepts.
fn normalize(index: usize, text: &str) -> Result<String, String> {
    let field = &FIELDS[index];
    field.check_steps(text)?;
    let expanded = field.simplify(text);
    // croner's errors don't identify the field, so try each one separately.
    let mut alone = ["*"; FIELDS.len()];
    alone[index] = &expanded;
    match parser(DateMatch::DayOrWeekday).parse(&alone.join(" ")) {
        Ok(_) => Ok(expanded),
        Err(_) => Err(field.explain(text)),
    }
}

fn parser(date_match: DateMatch) -> CronParser {
    // As in Vixie cron, `30 2,14 * * *` specifies fixed times, which a DST change must not skip.
    CronParser::builder()
        .fixed_time_rule(FixedTimeRule::NoWildcard)
        .dom_and_dow(date_match == DateMatch::DayAndWeekday)
        .build()
}
