//! The properties of schedule expressions, and of the records that schedules store.
#![allow(clippy::unwrap_used, reason = "checks fail by panicking")]

use std::collections::BTreeMap;
use std::time::Duration;

use coordinator_core::Position;
use jiff::{SignedDuration, Timestamp};
use xxhash_rust::xxh3::xxh3_64;

use super::calendar::Calendar;
use super::catalog::{Origin, Requests, Row};
use super::outcome::Outcome;
use super::plan::{Definition, Ending, Plan};
use super::poller::View;
use super::record::Record;
use super::report::ScheduleReport;
use super::settings::Settings;

/// Zones and times just before an unusual change of offset, and the extremes.
const STARTS: [(&str, &str); 8] = [
    ("UTC", "2028-02-28T23:59:59.5Z"),
    ("UTC", "1969-12-31T23:59:58.5Z"),
    ("UTC", "4999-12-31T23:59:58Z"),
    ("Europe/Berlin", "2027-03-28T00:59:58Z"),
    ("America/New_York", "2027-11-07T05:59:58Z"),
    ("Australia/Lord_Howe", "2027-04-03T14:59:58Z"),
    ("Pacific/Apia", "2011-12-30T09:59:58Z"),
    ("Asia/Tokyo", "9999-12-30T21:59:58Z"),
];
const SECOND: SignedDuration = SignedDuration::from_secs(1);

/// Due times are whole seconds, they increase, and they don't depend on where a search starts.
pub(crate) fn expression(input: &[u8]) -> Option<()> {
    let (zone, start) = STARTS[usize::from(xxh3_64(input).to_le_bytes()[0]) % STARTS.len()];
    let calendar = Calendar::new(str::from_utf8(input).ok()?, zone).ok()?;
    let mut time: Timestamp = start.parse().unwrap();
    for _ in 0..3 {
        let Some(due) = calendar.next_after(time) else {
            break;
        };
        assert!(due > time && due.subsec_nanosecond() == 0, "{zone} {due}");
        for from in [time + due.duration_since(time) / 2, due - SECOND] {
            assert_eq!(calendar.next_after(from), Some(due), "{zone} after {from}");
        }
        time = due;
    }
    Some(())
}

/// A leader can take over from any record, run what is due, and save a record that it can read.
pub(crate) fn record(input: &[u8]) -> Option<()> {
    let record = Record::decode(&Position::new(str::from_utf8(input).ok()?)).ok()?;
    let view = View {
        now: "2026-12-29T14:46:40Z".parse().unwrap(),
        intact_since: None,
        requests: Requests::default(),
    };
    let report = ScheduleReport::new("job", record.clone(), None, &view);
    assert_eq!(report.runs.len(), record.ledger.runs.len());
    let definition = Definition {
        name: "job".into(),
        calendar: Calendar::new("@every 2s", "UTC").unwrap(),
        settings: Settings { retries: 2, retry_interrupted: true, ..Settings::default() },
        member: "a".into(),
        instance: "a".into(),
        ttl: Duration::from_secs(10),
    };
    let mut plan = Plan::recover(&definition, Some(record), false, &view, view.now, None);
    if let Some(attempt) = plan.advance(&view) {
        plan.start(&attempt, 1, view.now);
        plan.finish(&Ending::new(Outcome::Failed, "failed"), Some(view.now));
    }
    plan.record.ledger.revision.token = 1;
    let saved = plan.record.encode(definition.settings.keep_runs).unwrap();
    assert!(Record::decode(&saved).unwrap() == plan.record.redacted(), "{saved}");
    Some(())
}

pub(crate) fn tables(input: &[u8]) -> Option<()> {
    table::<Requests>(input).or(table::<Origin>(input))
}

fn table<R: Row>(input: &[u8]) -> Option<()> {
    let rows: BTreeMap<String, R> = serde_json::from_slice(input).ok()?;
    let json = serde_json::to_string(&rows).unwrap();
    let again: BTreeMap<String, R> = serde_json::from_str(&json).unwrap();
    assert!(again == rows, "{json}");
    Some(())
}
