//! Schedules on real stores, when a member's clock is wrong or the store crashes.

use std::thread::sleep;
use std::time::{Duration, Instant};

use coordinator_core::{FencingToken, Position, ShardId, StoredCheckpoint};
use coordinator_servers::skip::found;
use coordinator_servers::{Redis, RedisProgram};
use jiff::Timestamp;
use nix::sys::signal::Signal::{SIGCONT, SIGKILL, SIGSTOP, SIGTERM};
use serde_json::{Value, json};

use crate::lab::{Lab, MAX_WAIT, Process};
use crate::postgres::start_postgres;

const DAY: i64 = 86_400;
const EVERY_SECOND: &str = "* * * * * *";
/// The TTL, in seconds, for tests that wait out a quarantine. They tolerate lost leases.
const SHORT_TTL: i64 = 4;
const LOSS_WARNING: &str = "may have missed the run";

#[test]
fn a_leader_30_days_ahead_follows_the_clock_of_sqlite() {
    a_skewed_leader_follows_the_store("sqlite:fleet.db");
}

#[test]
fn a_leader_30_days_ahead_follows_the_clock_of_postgres() {
    let Some(server) = start_postgres(&[]) else {
        return;
    };
    a_skewed_leader_follows_the_store(&server.url());
}

#[test]
fn a_leader_30_days_ahead_follows_the_clock_of_redis() {
    let Some((_server, url)) = start_redis(30) else {
        return;
    };
    a_skewed_leader_follows_the_store(&url);
}

/// The skewed member also creates the store.
fn a_skewed_leader_follows_the_store(url: &str) {
    let fleet = Fleet::new(url, EVERY_SECOND, 30);
    let Some(library) = crate::exec::skew::library(fleet.lab.0.path(), 30 * DAY) else {
        return;
    };
    let mut command = fleet.exec();
    command.env("LD_PRELOAD", library);
    let mut skewed = Process::start(command);
    let clock: i64 = skewed.after("clock=").parse().unwrap();
    assert!(clock > now() + 29 * DAY, "the clock isn't skewed");
    let due = next_run(&mut skewed);
    assert!(due <= now(), "a run started early:\n{}", skewed.seen);
    stop(&mut skewed);

    let mut healthy = fleet.member();
    assert!(next_run(&mut healthy) > due);
    stop(&mut healthy);
}

#[test]
fn a_run_is_not_repeated_after_redis_and_the_leader_crash_and_a_snapshot_is_loaded() {
    let Some((mut server, url)) = start_redis(SHORT_TTL) else {
        return;
    };
    let (fleet, due) = Fleet::with_missed_daily_run(&url, SHORT_TTL);
    server.ask(&["SAVE"]).unwrap();
    let mut leader = fleet.member();
    until(|| !fleet.report()["last"].is_null());
    server.crash().unwrap();
    leader.child.signal(SIGKILL);
    leader.end();
    server.start_again().unwrap();

    let mut successor = fleet.member();
    until(|| seconds(&fleet.report()["next"]) > Some(due));
    stop(&mut successor);
    assert!(!successor.seen.contains("job-due="), "{}", successor.seen);
    assert_eq!(outcome(&fleet.report(), due), Some("unknown"));
    assert!(successor.seen.contains(LOSS_WARNING), "{}", successor.seen);
}

#[test]
fn an_unknown_run_is_retried_on_request() {
    let Some((mut server, url)) = start_redis(SHORT_TTL) else {
        return;
    };
    let (mut fleet, due) = Fleet::with_missed_daily_run(&url, SHORT_TTL);
    server.ask(&["SAVE"]).unwrap();
    server.crash().unwrap();
    server.start_again().unwrap();
    fleet.options = "--retry-unknown";
    let mut member = fleet.member();
    assert_eq!(next_run(&mut member), due);
    stop(&mut member);
    assert_eq!(outcome(&fleet.report(), due), Some("unknown"));
}

#[test]
fn every_due_time_is_accounted_for_when_redis_restarts_empty_within_the_ttl() {
    redis_restarts_empty(20, 2);
}

#[test]
fn due_times_are_unknown_when_redis_restarts_empty_while_the_leader_is_suspended() {
    redis_restarts_empty(SHORT_TTL, SHORT_TTL + 2);
}

/// Runs come due during both the outage and the quarantine. Only those in the outage are in doubt,
/// and only if the leader has lost its lease and didn't witness the restart (J11).
fn redis_restarts_empty(ttl: i64, outage: i64) {
    let Some((mut server, url)) = start_redis(ttl) else {
        return;
    };
    let fleet = Fleet::new(&url, EVERY_SECOND, ttl);
    let mut leader = fleet.member();
    next_run(&mut leader);
    let lost_lease = outage > ttl;
    if lost_lease {
        leader.child.signal(SIGSTOP);
    }
    server.crash().unwrap();
    let crashed = now();
    until(|| now() >= crashed + outage);
    server.start_again().unwrap();
    leader.child.signal(SIGCONT);
    while next_run(&mut leader) <= crashed + outage {}
    let resumed = next_run(&mut leader);
    stop(&mut leader);

    let log = &leader.seen;
    let is_reported = log.contains(LOSS_WARNING) || !lost_lease && log.contains("skipped the run");
    assert!(is_reported, "{log}");
    let started = log.lines().filter_map(|it| it.strip_prefix("job-due="));
    assert!(started.is_sorted_by(|a, b| a < b), "{log}");

    let since = server.ask(&["HGET", "{coordinator:}:identity:", "since"]);
    let noticed = since.unwrap().text().parse::<i64>().unwrap() / 1_000_000;
    let report = fleet.report();
    for due in crashed + 1..=resumed {
        let is_correct = outcome(&report, due).is_some_and(|outcome| match outcome {
            "unknown" => due <= noticed,
            _ => due > noticed || !lost_lease,
        });
        assert!(is_correct, "wrong outcome for {}: {report:#}", at(due));
    }
}

/// J6
#[test]
fn a_cron_job_that_is_due_while_redis_restarts_empty_runs_late() {
    let Some((mut server, url)) = start_redis(30) else {
        return;
    };
    let lab = Lab::new();
    let crontab = "# coordinator: name=job\n@every 6s echo job-due=$COORDINATOR_DUE";
    std::fs::write(lab.0.path().join("crontab"), crontab).unwrap();
    let mut command = lab.command("cron crontab --ttl 30s");
    command.env("COORDINATOR_URL", url);
    command.env("COORDINATOR_LOG", "coordinator_node::schedule=debug");
    let mut member = Process::start(command);
    let due = member.after("holds its lease and is waiting for the next run, due at");
    let due = due.parse::<Timestamp>().unwrap().as_second();
    server.crash().unwrap();
    until(|| now() > due);
    server.start_again().unwrap();
    // On a slow machine, a later due time takes the place of this one.
    assert!(next_run(&mut member) >= due);
    stop(&mut member);
    assert!(!member.seen.contains(LOSS_WARNING), "{}", member.seen);
}

#[test]
fn a_missed_run_is_caught_up_after_postgres_crashes() {
    let Some(mut server) = start_postgres(&[]) else {
        return;
    };
    let (fleet, due) = Fleet::with_missed_daily_run(&server.url(), 30);
    server.crash().unwrap();
    server.start_again().unwrap();
    let mut member = fleet.member();
    assert_eq!(next_run(&mut member), due);
    stop(&mut member);
}

/// The settings shared by all members that run the schedule `job`.
struct Fleet {
    lab: Lab,
    url: String,
    expression: String,
    ttl: i64,
    options: &'static str,
}

impl Fleet {
    fn new(url: &str, expression: &str, ttl: i64) -> Self {
        Self { lab: Lab::new(), url: url.into(), expression: expression.into(), ttl, options: "" }
    }

    /// Stores a daily schedule that was due a minute ago, and returns that due time. Waiting for a
    /// due time instead would require the member to start before a deadline.
    fn with_missed_daily_run(url: &str, ttl: i64) -> (Self, i64) {
        let due = now() - 60;
        let expression = at(due).strftime("%-S %-M %-H * * *").to_string();
        let record = json!({
            "cron": expression,
            "time_zone": "UTC",
            "after": at(due - DAY).to_string(),
            "next": at(due).to_string(),
        });
        let stored = StoredCheckpoint {
            fence: FencingToken::new(1),
            position: Some(Position::new(record.to_string())),
        };
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        runtime.unwrap().block_on(async {
            let backend = coordinator_node::connect(url).await.unwrap();
            let (group, keyspace) = ("default".into(), "schedule/job".into());
            let checkpoints = backend.checkpoints.unwrap();
            let replaced = checkpoints.replace(&group, &keyspace, ShardId::new(0), &stored);
            assert!(replaced.await.unwrap());
        });
        (Self::new(url, &expression, ttl), due)
    }

    fn exec(&self) -> std::process::Command {
        let mut command = self.lab.command(&format!("exec --name job --ttl {}s", self.ttl));
        command.args(self.options.split_whitespace());
        let script = "date +clock=%s; echo job-due=$COORDINATOR_DUE";
        command.args(["--every", &self.expression, "--", "sh", "-c", script]);
        command.env("COORDINATOR_URL", &self.url).env("TZ", "UTC");
        // By default, startup times out after one TTL, which a busy machine can exceed.
        command.env("COORDINATOR_WAIT_FOR_STORE", "1m");
        command
    }

    fn member(&self) -> Process {
        Process::start(self.exec())
    }

    fn report(&self) -> Value {
        let mut command = self.lab.command("schedules job --json");
        let output = command.env("COORDINATOR_URL", &self.url).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        serde_json::from_slice::<Value>(&output.stdout).unwrap()[0].take()
    }
}

/// Starts a server whose quarantine lasts `max_ttl` seconds, and returns it with its URL.
fn start_redis(max_ttl: i64) -> Option<(Redis, String)> {
    let server = Redis::start(&found("redis-bin", RedisProgram::find())?, &[]).unwrap();
    let url = format!("{}?trust_empty_store=true&max_ttl_seconds={max_ttl}", server.url());
    Some((server, url))
}

/// Waits for the member to start a run, and returns its due time.
#[track_caller]
fn next_run(member: &mut Process) -> i64 {
    member.after("job-due=").parse::<Timestamp>().unwrap().as_second()
}

#[track_caller]
fn stop(member: &mut Process) {
    member.child.signal(SIGTERM);
    member.end();
}

/// Returns the outcome of the history entry that covers `due`.
fn outcome(report: &Value, due: i64) -> Option<&str> {
    let covers = |run: &&Value| {
        let first = seconds(&run["due"]).unwrap();
        (first..=seconds(&run["through"]).unwrap_or(first)).contains(&due)
    };
    report["runs"].as_array()?.iter().find(covers)?["outcome"].as_str()
}

fn seconds(time: &Value) -> Option<i64> {
    Some(time.as_str()?.parse::<Timestamp>().unwrap().as_second())
}

fn at(seconds: i64) -> Timestamp {
    Timestamp::from_second(seconds).unwrap()
}

fn now() -> i64 {
    Timestamp::now().as_second()
}

#[track_caller]
fn until(condition: impl Fn() -> bool) {
    let deadline = Instant::now() + MAX_WAIT;
    while !condition() {
        assert!(Instant::now() < deadline, "timed out");
        sleep(Duration::from_millis(100));
    }
}
