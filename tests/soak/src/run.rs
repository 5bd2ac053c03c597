//! Drives a soak run.

mod final_checks;
mod injection;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::Duration;
use std::{io, mem};

use rand::SeedableRng;
use rand::rngs::StdRng;
use tokio::time::{Instant, sleep_until};

use super::faults::Fault;
use super::fleet::{DURABLE, ELECTIONS, Fleet, NEWS, SHARDS};
use super::hold_log::HoldLog;
use super::messages::Messages;
use super::server::{Server, Store};
use coordinator_harness::process::{Event, now};

/// The part of a run that is reserved for startup and shutdown.
const STARTUP_AND_SHUTDOWN: Duration = Duration::from_secs(22);
/// The interval between progress lines.
const LINE_EVERY: Duration = Duration::from_secs(10);
/// The time limit for all nodes to start, or for the fleet to recover.
const MAX_WAIT: Duration = Duration::from_secs(30);
/// The maximum interval between lease reports from a live holder.
const RECENT: Duration = Duration::from_secs(2);

/// The parameters of a run.
#[derive(Debug, Clone)]
pub struct Plan {
    /// The total duration.
    pub length: Duration,
    /// The kind of server.
    pub store: Store,
    /// The seed for the fault schedule.
    pub seed: u64,
    /// The path to `test-node`.
    pub program: PathBuf,
    /// A `test-node` built from another version. Nodes alternate between the two versions.
    pub other_version: Option<PathBuf>,
    /// Whether each fault is printed.
    pub trace: bool,
}

/// The result of a run.
#[derive(Debug, Clone, Default)]
pub struct Verdict {
    /// The violations that were found.
    pub violations: Vec<String>,
    /// The checks that were made, with their results.
    pub findings: Vec<String>,
}

/// Runs the soak test, and passes progress lines to `report_progress`.
///
/// # Errors
/// Fails if the test cannot run, for example because the server or `test-node` is missing.
pub async fn run(plan: &Plan, report_progress: impl FnMut(&str)) -> io::Result<Verdict> {
    let server = Server::start(plan.store).await?;
    let fleet = Fleet::start(&server, &plan.program, plan.other_version.as_deref())?;
    let mut soak = Soak {
        plan,
        server,
        fleet,
        report_progress,
        random: StdRng::seed_from_u64(plan.seed),
        hold_log: HoldLog::default(),
        topics: [DURABLE, NEWS].map(|name| (name.to_owned(), Messages::default())).into(),
        recent: BTreeMap::new(),
        ready: BTreeSet::new(),
        later: Vec::new(),
        faults: BTreeMap::new(),
        verdict: Verdict::default(),
        began: Instant::now(),
    };
    soak.all().await?;
    Ok(soak.verdict)
}

/// The action that ends a fault.
enum Recovery {
    Start(usize),
    Resume(usize),
    Pass(usize),
    Reset(usize),
    CloseClientSide(usize),
}

struct Soak<'a, T> {
    plan: &'a Plan,
    server: Server,
    fleet: Fleet,
    report_progress: T,
    random: StdRng,
    hold_log: HoldLog,
    topics: BTreeMap<String, Messages>,
    /// When each lease was last reported as held.
    recent: BTreeMap<String, Duration>,
    ready: BTreeSet<usize>,
    later: Vec<(Instant, Recovery)>,
    faults: BTreeMap<&'static str, usize>,
    verdict: Verdict,
    began: Instant,
}

impl<T: FnMut(&str)> Soak<'_, T> {
    async fn all(&mut self) -> io::Result<()> {
        let all = self.fleet.nodes.len();
        if !self.listen_until(|soak| soak.ready.len() == all && soak.all_held()).await? {
            self.violated("timed out waiting for all nodes to start and all leases to be held");
            return Ok(());
        }
        let sessions = self.sessions().await;
        let rest = self.plan.length.saturating_sub(STARTUP_AND_SHUTDOWN);
        let memory = self.under_faults(Instant::now() + rest).await?;
        self.check_recovery(sessions, &memory).await?;
        self.leave().await?;
        // Check after the shutdown because leases also change hands during it.
        for line in self.hold_log.violations() {
            self.violated(&line);
        }
        if self.faults.is_empty() {
            self.violated("no fault was injected");
        }
        Ok(())
    }

    /// Injects faults until `end`. Returns the listeners' memory use after warm-up.
    async fn under_faults(&mut self, end: Instant) -> io::Result<Vec<Option<f64>>> {
        let warm = Instant::now() + (end - Instant::now()) / 4;
        let mut memory = None;
        let half = Instant::now() + (end - Instant::now()) / 2;
        let mut next_fault = Instant::now();
        let mut next_line = self.began + LINE_EVERY;
        while Instant::now() < end {
            if memory.is_none() && Instant::now() >= warm {
                memory = Some(self.memory());
            }
            if Instant::now() >= next_line {
                next_line += LINE_EVERY;
                self.line().await;
            }
            if Instant::now() >= next_fault {
                next_fault = Instant::now() + Fault::next_delay(&mut self.random);
                let fault = self.next_fault(Instant::now() >= half);
                self.inject(fault).await?;
            }
            let until = next_fault.min(next_line).min(end);
            self.listen(until).await?;
        }
        Ok(memory.unwrap_or_else(|| self.memory()))
    }

    /// Handles the nodes' events until `until`, and ends faults when they are due.
    async fn listen(&mut self, until: Instant) -> io::Result<()> {
        loop {
            let due = self.later.iter().map(|(at, _)| *at).min().unwrap_or(until);
            tokio::select! {
                (index, event) = self.fleet.next() => self.on_event(index, event),
                () = sleep_until(due.min(until)) => {}
            }
            while let Some(at) = self.later.iter().position(|(at, _)| *at <= Instant::now()) {
                let (_, after) = self.later.swap_remove(at);
                self.end_fault(after).await?;
            }
            if Instant::now() >= until {
                return Ok(());
            }
        }
    }

    /// Handles events until the condition holds. Returns `false` on timeout.
    async fn listen_until(&mut self, condition: impl Fn(&Self) -> bool) -> io::Result<bool> {
        let end = Instant::now() + MAX_WAIT;
        while !condition(self) {
            if Instant::now() >= end {
                return Ok(false);
            }
            self.listen(Instant::now() + Duration::from_millis(50)).await?;
        }
        Ok(true)
    }

    fn on_event(&mut self, index: usize, event: Option<Event>) {
        let node = &mut self.fleet.nodes[index];
        let process_name = node.process_name();
        let Some(event) = event else {
            let was_expected = node.is_exiting;
            node.program = None;
            self.ready.remove(&index);
            if !was_expected {
                self.violated(&format!("node {process_name} exited unexpectedly"));
                self.later.push((Instant::now(), Recovery::Start(index)));
            }
            return;
        };
        let words: Vec<&str> = event.text.split(' ').collect();
        let number = |at: usize| words.get(at).and_then(|word| word.parse::<u64>().ok());
        let topic = |soak: &mut Self, each: &dyn Fn(&mut Messages)| {
            let topic = words.get(1).and_then(|name| soak.topics.get_mut(*name));
            topic.into_iter().for_each(each);
        };
        match (words.first().copied(), number(2), number(3)) {
            (Some("ready"), ..) => drop(self.ready.insert(index)),
            (Some("elected" | "acts"), Some(token), _) => {
                self.hold_log.trusted(&process_name, words[1], token, event.at);
                let recent = self.recent.entry(words[1].to_owned()).or_default();
                *recent = event.at.max(*recent);
            }
            (Some("accepted"), Some(number), _) => topic(self, &|topic| topic.accepted(number)),
            (Some("published"), Some(number), _) => topic(self, &|topic| topic.failed(number)),
            (Some("got"), _, Some(number)) => topic(self, &|topic| topic.received(number)),
            (Some("gap"), ..) => {
                topic(self, &Messages::gap);
                if words.get(1) == Some(&DURABLE) && !self.server.may_report(&event.text) {
                    self.violated(&format!("a durable subscriber got a gap: {}", event.text));
                }
            }
            // A node that is leaving aborts its pending calls.
            (Some("error"), ..) if self.fleet.nodes[index].is_exiting => (),
            // A node that starts during a fault reports the failure and exits. Restart it, as a
            // supervisor would.
            (Some("failed"), ..) if !self.ready.contains(&index) && is_unreachable(&event.text) => {
                // If the node was also killed, its restart is already scheduled.
                let was_killed = mem::replace(&mut self.fleet.nodes[index].is_exiting, true);
                if !was_killed {
                    let again = Instant::now() + Duration::from_secs(1);
                    self.later.push((again, Recovery::Start(index)));
                }
            }
            (Some("failed" | "error" | "malformed"), ..) => {
                self.violated(&format!("node {process_name}: {}", event.text));
            }
            _ => (),
        }
    }

    /// Returns whether every lease and shard was held recently.
    fn all_held(&self) -> bool {
        let since = now().saturating_sub(RECENT);
        let is_held = |name: &String| self.recent.get(name).is_some_and(|at| *at >= since);
        let shards = (0..SHARDS).map(|shard| format!("k/{shard}"));
        let elections = ELECTIONS.iter().map(ToString::to_string);
        shards.chain(elections).chain(["l".to_owned()]).all(|name| is_held(&name))
    }

    async fn sessions(&self) -> i64 {
        let sessions = self.server.sessions().await;
        // The server may be temporarily unreachable. The caller retries.
        sessions.unwrap_or(i64::MAX)
    }

    fn memory(&self) -> Vec<Option<f64>> {
        let listeners = self.fleet.nodes.iter().filter(|node| node.listens());
        listeners.map(super::fleet::Node::megabytes).collect()
    }

    async fn line(&mut self) {
        let faults: Vec<_> =
            self.faults.iter().map(|(kind, count)| format!("{kind} {count}")).collect();
        let [accepted, failed, received, _] = self.topics[DURABLE].counts();
        let [news, news_failed, got, gaps] = self.topics[NEWS].counts();
        let memory: Vec<_> =
            self.memory().iter().flatten().map(|mb| format!("{mb:.0} MB")).collect();
        let line = format!(
            "{:4.0} s: faults: {}; terms {}, locks {}, shards {}; durable {accepted} accepted, {failed} \
             failed, {received} received; news {news}, {news_failed}, {got}, {gaps} gaps; {} sessions; {}; \
             {} violations",
            self.began.elapsed().as_secs_f64(),
            faults.join(", "),
            self.hold_log.count("a") + self.hold_log.count("b"),
            self.hold_log.count("l"),
            self.hold_log.count("k/"),
            self.sessions().await,
            memory.join(", "),
            self.verdict.violations.len() + self.hold_log.violations().len(),
        );
        (self.report_progress)(&line);
    }

    fn violated(&mut self, what: &str) {
        let at = self.began.elapsed().as_secs_f64();
        (self.report_progress)(&format!("{at:6.1} s: VIOLATION: {what}"));
        self.verdict.violations.push(what.to_owned());
    }

    fn found(&mut self, what: String) {
        self.verdict.findings.push(what);
    }
}

/// Returns whether a node failed to start because the store was unreachable.
fn is_unreachable(text: &str) -> bool {
    text.contains("cannot reach the store")
}
