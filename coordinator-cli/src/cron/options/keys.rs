//! The keys of a `# coordinator:` comment. The parser, its error message and `--help` all use this
//! table.

#![cfg_attr(not(unix), allow(dead_code, reason = "`cron` is Unix-only"))]

use std::time::Duration;

use crate::exec::ScheduleOptions;

/// Every key, in the order in which messages list them.
const KEYS: &[(&str, Value)] = &[
    ("name", Value::Name),
    ("description", Value::Description),
    ("timeout", Value::DurationOrNone(|settings| &mut settings.timeout)),
    ("retries", Value::Number(|settings| &mut settings.retries)),
    ("retry-delay", Value::Duration(|settings| &mut settings.retry_delay)),
    ("retry-interrupted", Value::Flag(|settings| &mut settings.retry_interrupted)),
    ("retry-unknown", Value::Flag(|settings| &mut settings.retry_unknown)),
    ("jitter", Value::DurationOrNone(|settings| &mut settings.jitter)),
    ("skip-after", Value::DurationOrNone(|settings| &mut settings.skip_after)),
    ("keep-runs", Value::KeepRuns),
    ("keep-output", Value::Flag(|settings| &mut settings.keep_output)),
    ("tag-output", Value::Flag(|settings| &mut settings.tag_output)),
    ("time-zone", Value::TimeZone),
    ("leave-daemons", Value::Flag(|settings| &mut settings.leave_daemons)),
];

/// Selects the setting in which a value is stored.
type Field<T> = fn(&mut ScheduleOptions) -> &mut T;

/// The kind of value that a key takes.
#[derive(Clone, Copy)]
pub(crate) enum Value {
    /// `true` or `false`. The key alone means `true`.
    Flag(Field<bool>),
    Number(Field<u32>),
    Duration(Field<Option<Duration>>),
    /// A duration, or `none` to turn the setting off.
    DurationOrNone(Field<Option<Duration>>),
    Name,
    Description,
    KeepRuns,
    TimeZone,
}

/// Returns the kind of value that `key` takes, or `None` if the key is unknown.
pub(crate) fn find(key: &str) -> Option<Value> {
    KEYS.iter().find(|(name, _)| *name == key).map(|(_, value)| *value)
}

/// Lists every key for a message, as in "a, b or c".
pub(crate) fn list_all(conjunction: &str) -> String {
    let names: Vec<_> = KEYS.iter().map(|(name, _)| *name).collect();
    list(&names, conjunction)
}

/// Lists the keys that accept `none`.
pub(super) fn list_accepting_none(conjunction: &str) -> String {
    let names: Vec<_> = KEYS
        .iter()
        .filter(|(_, value)| matches!(value, Value::DurationOrNone(_)))
        .map(|(name, _)| *name)
        .collect();
    list(&names, conjunction)
}

fn list(names: &[&str], conjunction: &str) -> String {
    match names.split_last() {
        Some((last, others)) if !others.is_empty() => {
            format!("{} {conjunction} {last}", others.join(", "))
        }
        _ => names.concat(),
    }
}
