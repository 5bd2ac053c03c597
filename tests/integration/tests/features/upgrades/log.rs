//! The merged output of every `fleet-client`, and the rules that it must satisfy.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use coordinator_harness::process::Event;
use coordinator_node::{RunEntry, RunOutcome};

#[derive(Debug)]
pub(super) struct Line {
    pub(super) at: Duration,
    pub(super) member: String,
    pub(super) verb: String,
    name: String,
    value: String,
}

impl Line {
    pub(super) fn is(&self, verb: &str, name: &str) -> bool {
        self.verb == verb && self.name == name
    }
}

/// The lines in the order in which they were printed.
#[derive(Default)]
pub(super) struct Log(Vec<Line>);

impl Log {
    pub(super) fn push(&mut self, member: &str, event: &Event) -> Result<()> {
        let [verb, name, value] = event.text.split(' ').collect::<Vec<_>>()[..] else {
            bail!("{member} printed `{}`", event.text);
        };
        let [member, verb, name, value] = [member, verb, name, value].map(str::to_owned);
        let index = self.0.partition_point(|line| line.at <= event.at);
        self.0.insert(index, Line { at: event.at, member, verb, name, value });
        Ok(())
    }

    pub(super) fn has(&self, matches: impl Fn(&Line) -> bool) -> bool {
        self.0.iter().any(matches)
    }

    pub(super) fn values(&self, verb: &str, name: &str) -> impl Iterator<Item = &str> {
        self.0.iter().filter(move |line| line.is(verb, name)).map(|line| line.value.as_str())
    }

    /// The lock, the election and each shard have one holder at a time, and their tokens rise.
    pub(super) fn check_holders(&self) -> Result<()> {
        let mut latest = BTreeMap::new();
        for line in self.0.iter().filter(|line| ["began", "ended"].contains(&&*line.verb)) {
            let before = latest.insert(&line.name, line);
            if let Some(before) = before.filter(|_| line.verb == "began") {
                ensure!(before.verb == "ended", "two holders: {before:?} and {line:?}");
                let is_higher = line.value.parse::<u64>()? > before.value.parse()?;
                ensure!(is_higher, "the token didn't rise from {before:?} to {line:?}");
            }
        }
        Ok(())
    }

    /// Each owner of a shard continues from the last checkpoint.
    pub(super) fn check_counters(&self) -> Result<()> {
        let mut counts = BTreeMap::<_, u64>::new();
        for line in self.0.iter().filter(|line| line.verb == "saved") {
            let count = counts.entry(&line.name).or_default();
            *count += 1;
            ensure!(line.value == count.to_string(), "expected {count} in {line:?}");
        }
        Ok(())
    }

    /// No message is consumed twice, because every process stops cleanly.
    pub(super) fn check_messages(&self) -> Result<()> {
        let mut seen = BTreeSet::new();
        for text in self.values("got", "orders") {
            ensure!(seen.insert(text), "message {text} was consumed twice");
        }
        Ok(())
    }

    /// Each due time runs once, unless it passed during a slow handoff and is recorded as skipped.
    pub(super) fn check_runs(&self, schedule: &str, history: &[RunEntry]) -> Result<()> {
        let ran: Vec<i64> =
            self.values("ran", schedule).map(str::parse).collect::<Result<_, _>>()?;
        ensure!(ran.is_sorted_by(|a, b| a < b), "`{schedule}` repeated a due time: {ran:?}");
        let (first, last) = ran.first().zip(ran.last()).context("the schedule never ran")?;
        for due in *first..=*last {
            let entry = history.iter().find(|run| {
                (run.due.as_second()..=run.through.unwrap_or(run.due).as_second()).contains(&due)
            });
            let expected =
                if ran.contains(&due) { RunOutcome::Succeeded } else { RunOutcome::Skipped };
            ensure!(
                entry.is_some_and(|run| run.outcome == expected),
                "the run of `{schedule}` at {due} should be {expected}, but the history has {entry:?}"
            );
        }
        Ok(())
    }
}

#[test]
fn each_violation_fails_its_check() -> Result<()> {
    type Check = fn(&Log) -> Result<()>;
    let runs: Check = |log| log.check_runs("job", &[]);
    let cases: [(Check, &str, &str); 6] = [
        (Log::check_holders, "began lock 1,began lock 2", "two holders"),
        (Log::check_holders, "began lock 2,ended lock 2,began lock 2", "didn't rise"),
        (Log::check_counters, "saved shard-0 1,saved shard-0 1", "expected 2"),
        (Log::check_messages, "got orders a,got orders a", "consumed twice"),
        (runs, "ran job 1,ran job 1", "repeated a due time"),
        (runs, "ran job 1", "the history has None"),
    ];
    for (check, lines, reason) in cases {
        let mut log = Log::default();
        for text in lines.split(',') {
            log.push("ann", &Event { at: Duration::ZERO, text: text.to_owned() })?;
        }
        let error = check(&log).err().with_context(|| format!("`{lines}` was accepted"))?;
        ensure!(error.to_string().contains(reason), "{error}");
    }
    Ok(())
}
