//! Drives a soak run and checks its results.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::PathBuf;
use std::time::Duration;

use rand::SeedableRng;
use rand::rngs::StdRng;
use tokio::time::{Instant, sleep_until, timeout};

use super::faults::Fault;
use super::fleet::{DURABLE, ELECTIONS, Fleet, NEWS, SHARDS};
use super::hold_log::HoldLog;
use super::messages::Messages;
use super::server::{Server, Store};
use coordinator_harness::process::{Event, now};
use coordinator_harness::{Direction, Mode};

/// The part of a run that is reserved for startup and shutdown.
const STARTUP_AND_SHUTDOWN: Duration = Duration::from_secs(22);
/// The interval between progress lines.
const LINE_EVERY: Duration = Duration::from_secs(10);
/// The time limit for all nodes to start, or for the fleet to recover.
const MAX_WAIT: Duration = Duration::from_secs(30);
/// How long a session may linger on the server after the node has closed its end. A statement can
/// block for 30 s, after which the session stays idle for a while.
const HALF_CLOSED: Duration = Duration::from_secs(60);
/// The maximum interval between lease reports from a live holder.
const RECENT: Duration = Duration::from_secs(2);
/// The allowance for transient sessions, such as pooled readers.
const SPARE_SESSIONS: i64 = 8;
/// How much a listener's memory may grow after warm-up, in megabytes.
const GROWTH: f64 = 24.0;
/// The maximum row count of any table except the log. The limit can be low because a run only uses
/// a few member names.
const ROWS: i64 = 2_000;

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
        topics: [DURABLE, NEWS]
            .map(|name| (name.to_owned(), Messages::default()))
            .into(),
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
        if !self
            .listen_until(|soak| soak.ready.len() == all && soak.all_held())
            .await?
        {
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
            self.listen(Instant::now() + Duration::from_millis(50))
                .await?;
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
                self.hold_log
                    .trusted(&process_name, words[1], token, event.at);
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
                self.fleet.nodes[index].is_exiting = true;
                let again = Instant::now() + Duration::from_secs(1);
                self.later.push((again, Recovery::Start(index)));
            }
            (Some("failed" | "error" | "malformed"), ..) => {
                self.violated(&format!("node {process_name}: {}", event.text));
            }
            _ => (),
        }
    }

    /// Picks a random fault, ensuring that every run includes at least one server restart.
    fn next_fault(&mut self, is_late: bool) -> Fault {
        if self.server.is_file() {
            return Fault::of_process(&mut self.random, self.fleet.nodes.len());
        }
        let nodes = self.fleet.nodes.iter().enumerate();
        let proxied = nodes.filter(|(_, node)| node.proxy.is_some());
        let proxied: Vec<_> = proxied.map(|(index, _)| index).collect();
        let fault = Fault::random(&mut self.random, self.fleet.nodes.len(), &proxied);
        let restart = Fault::Restart(true);
        if is_late && !self.faults.contains_key(restart.kind()) {
            return restart;
        }
        fault
    }

    async fn inject(&mut self, fault: Fault) -> io::Result<()> {
        if self.plan.trace {
            let line = format!("{:6.1} s: {fault}", self.began.elapsed().as_secs_f64());
            (self.report_progress)(&line);
        }
        if self.try_inject(fault).await? {
            *self.faults.entry(fault.kind()).or_default() += 1;
        }
        Ok(())
    }

    /// Injects a fault. Returns `false` if it doesn't apply, for example because the node is
    /// already down.
    async fn try_inject(&mut self, fault: Fault) -> io::Result<bool> {
        let after = |duration: Duration| Instant::now() + duration;
        match fault {
            Fault::Kill(index, downtime) => {
                let node = &mut self.fleet.nodes[index];
                let Some(program) = node.program.as_mut().filter(|_| !node.is_exiting) else {
                    return Ok(false);
                };
                node.is_exiting = true;
                program.kill()?;
                self.later.push((after(downtime), Recovery::Start(index)));
            }
            Fault::Suspend(index, duration) => {
                let node = &mut self.fleet.nodes[index];
                let can = !node.is_exiting && !node.suspended;
                let Some(program) = node.program.as_mut().filter(|_| can) else {
                    return Ok(false);
                };
                program.suspend()?;
                node.suspended = true;
                self.later.push((after(duration), Recovery::Resume(index)));
            }
            Fault::Terminate(which) => {
                let ended = self.server.terminate(which).await;
                ended.map_err(io::Error::other)?;
            }
            Fault::Hold(index, duration) => {
                self.network(index, Mode::Hold);
                self.later.push((after(duration), Recovery::Pass(index)));
            }
            Fault::Lose(index, duration) => {
                self.network(index, Mode::Lose);
                self.later.push((after(duration), Recovery::Reset(index)));
            }
            Fault::Reset(index) => self.end_fault(Recovery::Reset(index)).await?,
            Fault::HalfClose(index, duration) => {
                if let Some(proxy) = &self.fleet.nodes[index].proxy {
                    proxy.close_server_side().await;
                }
                self.later
                    .push((after(duration), Recovery::CloseClientSide(index)));
            }
            Fault::Restart(graceful) => {
                self.server.restart(graceful).await?;
            }
        }
        Ok(true)
    }

    async fn end_fault(&mut self, after: Recovery) -> io::Result<()> {
        match after {
            Recovery::Start(index) => {
                // Handle the old process's last output first.
                while self.fleet.nodes[index].program.is_some() {
                    let program = self.fleet.nodes[index].program.as_mut();
                    let event = match program {
                        Some(program) => program.next().await,
                        None => None,
                    };
                    self.on_event(index, event);
                }
                self.fleet.start_node(index)?;
            }
            Recovery::Resume(index) => {
                let node = &mut self.fleet.nodes[index];
                if let Some(program) = node.program.as_mut().filter(|_| node.suspended) {
                    // This can fail if the process was killed but hasn't been reaped yet.
                    drop(program.resume());
                }
                node.suspended = false;
            }
            Recovery::Pass(index) => self.network(index, Mode::Pass),
            Recovery::Reset(index) => {
                if let Some(proxy) = &self.fleet.nodes[index].proxy {
                    proxy.reset_all().await;
                }
                self.network(index, Mode::Pass);
            }
            Recovery::CloseClientSide(index) => {
                if let Some(proxy) = &self.fleet.nodes[index].proxy {
                    proxy.close_client_side().await;
                }
            }
        }
        Ok(())
    }

    fn network(&self, index: usize, mode: Mode) {
        if let Some(proxy) = &self.fleet.nodes[index].proxy {
            proxy.set(Direction::Both, mode);
        }
    }

    /// Returns whether every lease and shard was held recently.
    fn all_held(&self) -> bool {
        let since = now().saturating_sub(RECENT);
        let is_held = |name: &String| self.recent.get(name).is_some_and(|at| *at >= since);
        let shards = (0..SHARDS).map(|shard| format!("k/{shard}"));
        let elections = ELECTIONS.iter().map(ToString::to_string);
        shards
            .chain(elections)
            .chain(["l".to_owned()])
            .all(|name| is_held(&name))
    }

    /// Checks that the fleet returns to its initial state after the last fault.
    async fn check_recovery(&mut self, sessions: i64, memory: &[Option<f64>]) -> io::Result<()> {
        while !self.later.is_empty() {
            let last = self.later.iter().map(|(at, _)| *at).max();
            self.listen(last.unwrap_or_else(Instant::now)).await?;
        }
        let all = self.fleet.nodes.len();
        let recovers = Instant::now();
        let is_healthy = |soak: &Self| soak.ready.len() == all && soak.all_held();
        if !self.listen_until(is_healthy).await? {
            self.violated("the fleet did not recover after the last fault");
        }
        let took = recovers.elapsed();
        self.found(format!(
            "all leases were held again {took:.1?} after the last fault"
        ));
        let arrived = |soak: &Self| soak.topics[DURABLE].outstanding() < 100;
        if !self.listen_until(arrived).await? {
            self.violated("the durable subscriber did not catch up");
        }
        self.compare_memory(memory);
        self.compare_sessions("after the faults", sessions + SPARE_SESSIONS)
            .await?;
        self.line().await;
        Ok(())
    }

    fn compare_memory(&mut self, before: &[Option<f64>]) {
        for (number, (before, after)) in before.iter().zip(self.memory()).enumerate() {
            let (Some(before), Some(after)) = (before, after) else {
                self.found("memory usage is not available on this system".to_owned());
                continue;
            };
            let line =
                format!("subscriber {number} memory: {before:.1} MB before, {after:.1} MB after");
            if after - before > GROWTH {
                self.violated(&line);
            }
            self.found(line);
        }
    }

    /// Waits until there are at most `max` sessions.
    async fn compare_sessions(&mut self, when: &str, max: i64) -> io::Result<()> {
        let end = Instant::now() + HALF_CLOSED;
        loop {
            let sessions = self.sessions().await;
            if sessions <= max {
                self.found(format!("sessions {when}: {sessions} (limit {max})"));
                return Ok(());
            }
            if Instant::now() >= end {
                self.violated(&format!("sessions {when}: {sessions} (limit {max})"));
                return Ok(());
            }
            self.listen(Instant::now() + Duration::from_millis(250))
                .await?;
        }
    }

    /// Shuts all nodes down, then reads the log and checks the tables.
    async fn leave(&mut self) -> io::Result<()> {
        for node in &mut self.fleet.nodes {
            if node.listens() {
                continue;
            }
            node.is_exiting = true;
            if let Some(program) = node.program.as_mut() {
                program.send("quit")?;
            }
        }
        let published = |soak: &Self| {
            let nodes = soak.fleet.nodes.iter();
            nodes
                .filter(|node| !node.listens())
                .all(|node| node.program.is_none())
        };
        if !self.listen_until(published).await? {
            self.violated("some nodes did not exit on request");
        }
        if !self
            .listen_until(|soak| soak.topics[DURABLE].outstanding() == 0)
            .await?
        {
            self.violated("the durable subscriber did not receive the last accepted messages");
        }
        let mut topics = vec![NEWS];
        if !self.server.is_file() {
            self.read_log().await?;
            topics.push(DURABLE);
        }
        for topic in topics {
            for line in self.topics[topic].delivery_violations() {
                self.violated(&format!("{topic}: {line}"));
            }
        }
        for node in &mut self.fleet.nodes {
            node.is_exiting = true;
            if let Some(program) = node.program.as_mut() {
                program.send("quit")?;
            }
        }
        if !self
            .listen_until(|soak| soak.fleet.nodes.iter().all(|node| node.program.is_none()))
            .await?
        {
            self.violated("some subscribers did not exit on request");
        }
        self.compare_sessions("after shutdown", 0).await?;
        self.compare_rows().await;
        Ok(())
    }

    /// Checks that a late subscriber finds every accepted message in the log.
    async fn read_log(&mut self) -> io::Result<()> {
        let mut reader = self.fleet.start_reader()?;
        let mut received = BTreeSet::new();
        let [accepted, ..] = self.topics[DURABLE].counts();
        let reading = async {
            while let Some(event) = reader.next().await {
                let mut words = event.text.split(' ');
                if words.next() == Some("got")
                    && let Some(number) = words.nth(2).and_then(|word| word.parse().ok())
                {
                    received.insert(number);
                }
                // The log may also contain messages whose publish was never acknowledged.
                if received.len() as u64 >= accepted
                    && self.topics[DURABLE].lost_durably(&received).is_empty()
                {
                    return;
                }
            }
        };
        // Messages that are still missing after this are reported below.
        drop(timeout(MAX_WAIT, reading).await);
        for line in self.topics[DURABLE].lost_durably(&received) {
            self.violated(&format!("durable: {line}"));
        }
        self.found(format!(
            "durable: {accepted} accepted, {} found in the log",
            received.len()
        ));
        reader.send("quit")?;
        drop(timeout(MAX_WAIT, reader.end()).await);
        Ok(())
    }

    async fn compare_rows(&mut self) {
        let rows = match self.server.rows().await {
            Ok(rows) => rows,
            Err(why) => return self.violated(&why),
        };
        for (table, count) in &rows {
            let log = ["log", "message"].iter().any(|word| table.contains(word));
            if !log && *count > ROWS {
                self.violated(&format!("{table} has {count} rows; the limit is {ROWS}"));
            }
        }
        let rows: Vec<_> = rows
            .iter()
            .map(|(table, count)| format!("{table} {count}"))
            .collect();
        self.found(format!("rows: {}", rows.join(", ")));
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
        let faults: Vec<_> = self
            .faults
            .iter()
            .map(|(kind, count)| format!("{kind} {count}"))
            .collect();
        let [accepted, failed, received, _] = self.topics[DURABLE].counts();
        let [news, news_failed, got, gaps] = self.topics[NEWS].counts();
        let memory: Vec<_> = self
            .memory()
            .iter()
            .flatten()
            .map(|mb| format!("{mb:.0} MB"))
            .collect();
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
    // The second message comes from older versions of `test-node`, which `--beside` may run.
    text.contains("cannot reach the store") || text.contains("could not be joined within")
}
