//! Merges the reports of all nodes in timestamp order, and passes them to the observer.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use coordinator_node::FencingToken;

use super::report::{Report, ReportKind, monotonic_time};
use crate::observer::{Ending, OwnershipId, Trust};
use crate::state::{Phase, Tone};
use crate::world::World;

/// How long to wait for a frozen process, whose earlier reports may still be in flight.
const GRACE: Duration = Duration::from_millis(500);

/// Collects reports from the nodes.
///
/// A report is applied once every process has sent a report with a later timestamp, which
/// guarantees that all earlier reports have arrived. There is one exception: if a process is frozen
/// while writing a report, that report arrives out of order when the process resumes.
pub(super) struct Recorder {
    world: World,
    /// The run's start time on the monotonic clock.
    began: Duration,
    received: Mutex<Received>,
}

/// Identifies one process. A restarted node gets a new ID.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct SourceId(usize);

#[derive(Default)]
struct Received {
    sources: Vec<Source>,
    /// Pending reports, ordered by timestamp and then by arrival.
    waiting: BTreeMap<(Duration, u64), (SourceId, Event)>,
    arrival_count: u64,
}

/// The recorder's state for one process.
struct Source {
    name: String,
    state: State,
    /// The timestamp of the process's latest report, or `None` if it hasn't sent one yet.
    last_report_at: Option<Duration>,
    /// Whether the process is expected to exit.
    may_exit: bool,
    ownerships: BTreeMap<u64, OwnershipId>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Running,
    Frozen { at: Duration },
    Dying { since: Duration },
    Ended,
}

enum Event {
    Report(ReportKind),
    Frozen,
    Killed,
    Ended,
}

impl Source {
    /// Returns this process's watermark, or `None` if we don't need to wait for it. A process that
    /// hasn't reported yet cannot have affected the others.
    fn watermark(&self, now: Duration) -> Option<Duration> {
        match self.state {
            State::Running | State::Dying { .. } => self.last_report_at,
            State::Frozen { at } if now < at + GRACE => self.last_report_at,
            State::Frozen { .. } | State::Ended => None,
        }
    }
}

impl Recorder {
    /// Creates a recorder for a run that started at `began` on the monotonic clock.
    pub(super) fn new(world: World, began: Duration) -> Self {
        Self { world, began, received: Mutex::default() }
    }

    /// Registers a new process.
    pub(super) fn started(&self, name: &str) -> SourceId {
        let mut received = self.received();
        received.sources.push(Source {
            name: name.to_owned(),
            state: State::Running,
            last_report_at: None,
            may_exit: false,
            ownerships: BTreeMap::new(),
        });
        SourceId(received.sources.len() - 1)
    }

    /// Handles one line of a process's output.
    pub(super) fn on_line(&self, id: SourceId, line: &str) {
        let Report { at, kind } = match line.parse() {
            Ok(report) => report,
            Err(error) => return self.world.violated(format!("{error}")),
        };
        let mut received = self.received();
        received.sources[id.0].last_report_at = Some(at);
        if kind != ReportKind::Tick {
            received.enqueue(at, id, Event::Report(kind));
        }
        self.apply_ready(&mut received);
    }

    /// Records that a process has been frozen.
    pub(super) fn frozen(&self, id: SourceId) {
        let mut received = self.received();
        let at = monotonic_time();
        received.sources[id.0].state = State::Frozen { at };
        received.enqueue(at, id, Event::Frozen);
    }

    /// Records that a process is about to resume.
    pub(super) fn thawed(&self, id: SourceId) {
        let mut received = self.received();
        let at = monotonic_time();
        let source = &mut received.sources[id.0];
        source.state = State::Running;
        source.last_report_at = Some(at);
    }

    /// Records that a process is about to be killed. The store may detect its exit before we do.
    pub(super) fn killed(&self, id: SourceId) {
        let mut received = self.received();
        let at = monotonic_time();
        let source = &mut received.sources[id.0];
        source.may_exit = true;
        if source.state != State::Ended {
            source.state = State::Dying { since: at };
        }
    }

    /// Records that a process has exited and all its output has been read.
    pub(super) fn ended(&self, id: SourceId) {
        let mut received = self.received();
        let at = monotonic_time();
        let source = &mut received.sources[id.0];
        if let State::Dying { since } = std::mem::replace(&mut source.state, State::Ended) {
            // The process was alive at least until its last report.
            let died_at = since.max(source.last_report_at.unwrap_or_default());
            received.enqueue(died_at, id, Event::Killed);
        }
        received.enqueue(at, id, Event::Ended);
        self.apply_ready(&mut received);
    }

    fn received(&self) -> MutexGuard<'_, Received> {
        self.received.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn apply_ready(&self, received: &mut Received) {
        let now = monotonic_time();
        let horizon = received.sources.iter().filter_map(|source| source.watermark(now)).min();
        while let Some(next) = received.waiting.first_entry() {
            let (at, _) = *next.key();
            if horizon.is_some_and(|horizon| at > horizon) {
                break;
            }
            let (id, event) = next.remove();
            let at = at.saturating_sub(self.began);
            self.record(at, &mut received.sources[id.0], event);
        }
    }

    fn record(&self, at: Duration, source: &mut Source, event: Event) {
        match event {
            Event::Report(kind) => self.record_report(at, source, kind),
            Event::Frozen | Event::Killed => {
                let mut record = self.world.record();
                record.observer.may_write_late(&source.name);
                record.observer.stopped(at, &source.name);
                drop(record);
                if matches!(event, Event::Killed) {
                    self.end_ownerships(at, source);
                }
            }
            Event::Ended => {
                self.end_ownerships(at, source);
                if !source.may_exit {
                    self.world.violated(format!("process {} exited unexpectedly", source.name));
                }
            }
        }
    }

    fn end_ownerships(&self, at: Duration, source: &mut Source) {
        let mut record = self.world.record();
        for (_, id) in std::mem::take(&mut source.ownerships) {
            record.observer.ended(at, id, Ending::Interrupted);
        }
    }

    fn record_report(&self, at: Duration, source: &mut Source, kind: ReportKind) {
        let name = source.name.as_str();
        match kind {
            ReportKind::Tick => {}
            ReportKind::Live => {
                let mut record = self.world.record();
                // A fault may have changed the node's phase in the meantime.
                let joining = record
                    .nodes
                    .iter_mut()
                    .find(|node| node.name == name && node.phase == Phase::Joining);
                if let Some(node) = joining {
                    node.phase = Phase::Live;
                }
                drop(record);
                self.world.log_at(at, Tone::Good, format!("{name} joined"));
            }
            ReportKind::Left => {
                source.may_exit = true;
                self.world.set_phase(name, Phase::Left);
                self.world.log_at(at, Tone::Plain, format!("{name} left"));
            }
            ReportKind::WorkFailed { shard, why } => {
                let text = format!("{name} is retrying shard {shard}: {why}");
                self.world.log_at(at, Tone::Bad, text);
            }
            ReportKind::Failed(why) => {
                source.may_exit = true;
                self.world.set_phase(name, Phase::Crashed);
                self.world.violated(format!("{name} failed: {why}"));
            }
            ReportKind::Begins { ownership, shard, token, trusted_until } => {
                let trust = Trust::Reported(trusted_until.saturating_sub(self.began));
                let token = FencingToken::new(token);
                let mut record = self.world.record();
                let id = record.observer.begins(at, shard, name, token, trust);
                source.ownerships.insert(ownership, id);
            }
            ReportKind::Trusts { ownership, .. }
            | ReportKind::Claimed { ownership, .. }
            | ReportKind::Folded { ownership }
            | ReportKind::Saved { ownership, .. }
            | ReportKind::Ended { ownership, .. } => {
                if let Some(id) = source.ownerships.get(&ownership) {
                    self.record_ownership(at, name, *id, &kind);
                } else {
                    self.world.violated(format!("{name} reported unknown ownership {ownership}"));
                }
            }
        }
    }

    fn record_ownership(&self, at: Duration, name: &str, id: OwnershipId, kind: &ReportKind) {
        let mut record = self.world.record();
        match *kind {
            ReportKind::Trusts { until, .. } => {
                let until = until.saturating_sub(self.began);
                record.observer.reported(id, until);
            }
            ReportKind::Claimed { position, .. } => record.observer.claimed(id, position),
            ReportKind::Folded { .. } => record.observer.folded(id),
            ReportKind::Saved { position, .. } => record.saved(id, name, position),
            ReportKind::Ended { drained, .. } => {
                let ending = if drained { Ending::Drained } else { Ending::Interrupted };
                record.observer.ended(at, id, ending);
            }
            ReportKind::Tick
            | ReportKind::Live
            | ReportKind::Begins { .. }
            | ReportKind::Left
            | ReportKind::WorkFailed { .. }
            | ReportKind::Failed(_) => {}
        }
    }
}

impl Received {
    fn enqueue(&mut self, at: Duration, id: SourceId, event: Event) {
        self.arrival_count += 1;
        self.waiting.insert((at, self.arrival_count), (id, event));
    }
}

#[cfg(test)]
mod tests {
    use std::num::NonZeroU16;

    use tokio::time::Instant;

    use super::*;
    use crate::ledger;
    use crate::source::Source as Log;

    /// Creates a recorder with two processes and no events.
    fn two() -> (World, Recorder, SourceId, SourceId) {
        let events = ledger::partition(Vec::new(), NonZeroU16::MIN);
        let began = Instant::now();
        let world = World::new(began, Log::new(began, Duration::ZERO, events), 1);
        let recorder = Recorder::new(world.clone(), Duration::ZERO);
        let (a, b) = (recorder.started("a"), recorder.started("b"));
        (world, recorder, a, b)
    }

    /// Feeds reports from `id` to the recorder, each with its timestamp in milliseconds. Times
    /// inside the reports use the same clock.
    fn send_report(recorder: &Recorder, id: SourceId, lines: &[(u64, ReportKind)]) {
        for (at, kind) in lines {
            let (at, kind) = (Duration::from_millis(*at), kind.clone());
            recorder.on_line(id, &Report { at, kind }.to_string());
        }
    }

    fn begins(token: u64, until: u64) -> ReportKind {
        ReportKind::Begins {
            ownership: 1,
            shard: 0,
            token,
            trusted_until: Duration::from_millis(until),
        }
    }

    const ENDED: ReportKind = ReportKind::Ended { ownership: 1, drained: true };

    #[test]
    fn reports_are_applied_by_their_time_not_by_their_arrival() {
        let (world, recorder, a, b) = two();
        send_report(&recorder, a, &[(1, begins(1, 100))]);
        send_report(
            &recorder,
            b,
            &[(2, ReportKind::Tick), (30, begins(2, 200)), (31, ReportKind::Tick)],
        );
        // A report that `a` sent before 30 ms may still be in flight.
        assert_eq!(world.record().observer.owner(0), Some("a"));
        send_report(&recorder, a, &[(20, ENDED), (40, ReportKind::Tick)]);
        let record = world.record();
        assert_eq!(record.observer.owner(0), Some("b"));
        assert_eq!(record.observer.violations(), [""; 0]);
        assert_eq!(record.observer.stats().drained, 1);
    }

    #[test]
    fn detects_overlapping_owners() {
        let (world, recorder, a, b) = two();
        send_report(&recorder, a, &[(1, begins(1, 100)), (50, ReportKind::Tick)]);
        send_report(&recorder, b, &[(30, begins(2, 200)), (50, ReportKind::Tick)]);
        assert_eq!(world.record().observer.stats().overlaps, 1);
    }

    #[test]
    fn a_killed_process_gives_up_ownership_and_may_write_late() {
        let (world, recorder, a, b) = two();
        let begun = [(1, begins(1, u64::MAX / 2_000_000)), (2, claimed(0))];
        send_report(&recorder, a, &begun);
        recorder.killed(a);
        recorder.ended(a);
        let later = u64::try_from(monotonic_time().as_millis()).unwrap() + 10;
        let mut news = vec![(later, begins(2, later + 100)), (later + 1, claimed(0))];
        news.push((later + 2, ReportKind::Tick));
        send_report(&recorder, b, &news);
        let mut record = world.record();
        assert_eq!(record.observer.violations(), [""; 0]);
        assert_eq!(record.observer.late_writes().len(), 1);
    }

    #[test]
    fn a_killed_process_is_alive_until_its_last_report() {
        for (last_line, overlaps) in [(1, 0), (3, 1)] {
            let (world, recorder, a, b) = two();
            send_report(&recorder, a, &[(1, begins(1, u64::MAX / 2_000_000))]);
            recorder.killed(a);
            let now = u64::try_from(monotonic_time().as_millis()).unwrap();
            send_report(
                &recorder,
                b,
                &[(now + 2, begins(2, now + 100)), (now + 9, ReportKind::Tick)],
            );
            send_report(&recorder, a, &[(now + last_line, ReportKind::Tick)]);
            // Detect the exit only after the successor has started.
            std::thread::sleep(Duration::from_millis(5));
            recorder.ended(a);
            assert_eq!(world.record().observer.stats().overlaps, overlaps);
        }
    }

    fn claimed(position: usize) -> ReportKind {
        ReportKind::Claimed { ownership: 1, position }
    }

    #[test]
    fn an_unexpected_exit_is_a_violation() {
        let (world, recorder, a, b) = two();
        send_report(&recorder, a, &[(1, ReportKind::Left)]);
        recorder.ended(a);
        recorder.ended(b);
        let record = world.record();
        let violations = record.observer.violations();
        assert_eq!(violations, ["process b exited unexpectedly"]);
    }

    #[test]
    fn an_invalid_report_is_a_violation() {
        let (world, recorder, a, _) = two();
        recorder.on_line(a, "hello");
        send_report(&recorder, a, &[(1, ENDED)]);
        let record = world.record();
        assert_eq!(record.observer.violations().len(), 2);
    }
}
