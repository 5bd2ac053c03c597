//! Compares the stored history with the calendar and with what the jobs logged.

use std::collections::BTreeMap;

use jiff::Timestamp;
use serde_json::Value;

pub(super) const JOBS: usize = 50;
/// The number of seconds between a job's due times.
pub(super) const PERIOD: usize = 5;
/// How many of the jobs each edit renames.
pub(super) const EDITED: usize = 5;

/// A line that a job logged.
#[derive(Debug)]
pub(super) struct Event {
    pub(super) kind: String,
    job: String,
    /// Identifies the job across renames.
    number: usize,
    due: Timestamp,
    attempt: u64,
    pub(super) member: String,
    pub(super) pid: i32,
}

impl Event {
    pub(super) fn parse(line: &str) -> Self {
        let words: Vec<_> = line.split_whitespace().collect();
        Self {
            kind: words[0].into(),
            job: words[1].into(),
            due: words[2].parse().unwrap(),
            attempt: words[3].parse().unwrap(),
            member: words[4].into(),
            pid: words[5].parse().unwrap(),
            number: words[6].parse().unwrap(),
        }
    }

    fn belongs_to(&self, run: &Value) -> bool {
        run["attempt"] == self.attempt
            && run["member"] == self.member
            && time(&run["due"]) == self.due
    }
}

pub(super) fn runs(job: &Value) -> &[Value] {
    job["runs"].as_array().unwrap()
}

pub(super) fn time(value: &Value) -> Timestamp {
    value.as_str().unwrap().parse().unwrap()
}

pub(super) fn check(history: &[Value], log: &[Event]) {
    assert_eq!(history.len(), JOBS + 2 * EDITED);
    let mut versions = BTreeMap::<_, Vec<_>>::new();
    for job in history {
        let events: Vec<_> = log.iter().filter(|it| job["name"] == it.job).collect();
        versions.entry(events[0].number).or_default().push(job);
        history_matches_log(job, &events);
    }
    assert_eq!(versions.len(), JOBS);
    for (number, versions) in versions {
        let events: Vec<_> = log.iter().filter(|it| it.number == number).collect();
        every_due_time_is_recorded_once(&versions);
        attempts_neither_repeat_nor_overlap(&events);
    }
    let mut outcomes = BTreeMap::<_, usize>::new();
    for run in history.iter().flat_map(runs) {
        *outcomes.entry(run["outcome"].as_str().unwrap()).or_default() += 1;
    }
    println!("{outcomes:?}");
    assert!(outcomes.contains_key("interrupted"));
}

fn every_due_time_is_recorded_once(versions: &[&Value]) {
    let mut recorded = Vec::new();
    for (job, run) in versions.iter().flat_map(|job| runs(job).iter().map(move |run| (job, run))) {
        let first = time(&run["due"]);
        let last = if run["through"].is_null() { first } else { time(&run["through"]) };
        assert!(last <= Timestamp::now(), "a run was early: {job}");
        let covered = (first.as_second()..=last.as_second()).step_by(PERIOD);
        assert_eq!(run["count"], covered.clone().count(), "{run}");
        if run["attempt"] == 0 || run["attempt"] == 1 {
            recorded.extend(covered);
        } else {
            // A retry follows either an attempt or an entry whose outcome is unknown.
            assert!(recorded.contains(&first.as_second()), "{job}");
        }
    }

    recorded.sort_unstable();
    let next = versions.iter().map(|job| time(&job["next"])).max().unwrap();
    let expected = (recorded[0]..next.as_second()).step_by(PERIOD);
    assert_eq!(recorded, expected.collect::<Vec<_>>(), "{versions:?}");
}

fn attempts_neither_repeat_nor_overlap(events: &[&Event]) {
    for (before, after) in events.iter().zip(&events[1..]) {
        if after.kind == "began" {
            let is_new = (before.due, before.attempt) < (after.due, after.attempt);
            assert!(is_new, "{after:?} started after {before:?}");
        } else {
            assert_eq!(before.pid, after.pid, "{before:?} overlaps {after:?}");
        }
    }
}

fn history_matches_log(job: &Value, events: &[&Event]) {
    for event in events {
        let is_recorded = runs(job).iter().any(|run| event.belongs_to(run));
        assert!(is_recorded, "{event:?} is missing from {job}");
    }
    for run in runs(job) {
        let logged = |kind| events.iter().any(|it| it.kind == kind && it.belongs_to(run));
        let is_consistent = match run["outcome"].as_str().unwrap() {
            "succeeded" => logged("ended"),
            // A member can stop at any point between recording the start and the end.
            "interrupted" => true,
            "running" => runs(job).last() == Some(run),
            _ => !logged("began"),
        };
        assert!(is_consistent, "{run} contradicts {events:?}");
    }
}
