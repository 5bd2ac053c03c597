//! The properties of the crontab parser, for the unit tests and `cargo xtask fuzz`.
#![allow(clippy::unwrap_used, reason = "checks fail by panicking")]

use coordinator_core::check_name;
use coordinator_node::Calendar;
use jiff::tz::TimeZone;

use super::annotation::Annotation;
use super::parser::{Crontab, Diagnostic, Severity, parse};
use crate::cron::detachment::attached;
use crate::encoding::decode;
use crate::exec::ScheduleOptions;

/// Panics if a file violates a property. Returns `None` unless it has a job, and is valid apart from
/// missing names.
pub(crate) fn check(input: &[u8]) -> Option<()> {
    let text = decode(input).ok()?;
    assert!(!text.contains(['\0', '\r']));
    check_encodings(&text);
    let is_system = input.len().is_multiple_of(8);
    let defaults = ScheduleOptions::default();
    let Crontab { jobs, diagnostics } = parse(&text, &defaults, is_system, &TimeZone::UTC);
    let lines = 1..=text.lines().count();
    for Diagnostic { line, message, .. } in &diagnostics {
        assert!(lines.contains(line) && !message.contains('\n'), "{message}");
    }
    let is_other_error = |diagnostic: &Diagnostic| {
        diagnostic.severity == Severity::Error && !diagnostic.message.contains("needs a name")
    };
    if jobs.is_empty() || diagnostics.iter().any(is_other_error) {
        return None;
    }
    // A file that passes `--check` must not fail when its schedules start.
    for job in jobs {
        check_name("job", &job.name).unwrap();
        // The name that an error suggests must be accepted.
        let mut annotation = Annotation::new(1, &defaults);
        assert!(annotation.apply(&format!("name={}", job.name)).is_empty());
        assert_eq!(annotation.name.as_ref(), Some(&job.name));
        job.settings.check().unwrap();
        assert!(job.lines.iter().all(|line| lines.contains(line)));
        assert!(!job.command.words().is_empty());
        let script = attached(&job.command.script);
        assert!(job.command.script.starts_with(script.split('\n').next()?));
        let calendar = Calendar::new(&job.expression(), job.settings.zone()).unwrap();
        let now = "2027-01-01T00:00Z".parse().unwrap();
        assert!(calendar.next_after(now).is_some_and(|due| due > now));
    }
    Some(())
}

/// Saving a file on Windows doesn't change its text.
fn check_encodings(text: &str) {
    let text = format!("{text}\n");
    let windows = format!("\u{feff}{}", text.replace('\n', "\r\n"));
    let files = [
        windows.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        windows.encode_utf16().flat_map(u16::to_be_bytes).collect(),
        windows.into_bytes(),
    ];
    for file in files {
        assert_eq!(decode(&file).unwrap(), text);
    }
}

#[test]
fn mutated_crontabs_have_usable_jobs_or_are_rejected() {
    let seeds = coordinator_inputs::seeds::crontabs();
    coordinator_inputs::test_mutations("the crontab parser", &seeds, check);
}
