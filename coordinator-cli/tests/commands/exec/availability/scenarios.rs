//! The scenarios. Each one also fails if anything has two holders, or a job runs twice.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use coordinator_availability::{Fleet, History, Kind, Outage, Runner, Setup, Store, sleep_until};
use coordinator_servers::skip::found;
use serde_json::Value;

use crate::lab::{MAX_WAIT, binary};

/// A TTL or quarantine that outlasts a test, so that waiting for it would be a failure.
const ENDLESS: Duration = Duration::from_mins(10);

/// A fault that takes the store away for 2 s, and changes its identity (except for a Postgres
/// restart).
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Fault {
    Restart,
    Failover,
}

impl Fault {
    fn setup(self, kind: Kind) -> Setup {
        Setup { kind, max_ttl: ENDLESS, has_replica: self == Self::Failover }
    }

    fn inject(self, store: &mut Store) -> Result<Outage> {
        match self {
            Self::Restart => store.restart(seconds(2)),
            Self::Failover => store.fail_over(seconds(2)),
        }
    }
}

/// Runs a scenario unless its store is missing, and shows the processes' logs if it fails.
pub(super) fn run(setup: Setup, scenario: impl FnOnce(&mut Fleet) -> Result<()>) {
    let part = match setup.kind {
        Kind::Postgres => "postgres-bin",
        Kind::Redis | Kind::RedisInMemory => "redis-bin",
        Kind::Mysql => "mysql",
        Kind::Kubernetes | Kind::Etcd => "kubernetes",
    };
    if found(part, setup.kind.find()).is_none() {
        return;
    }
    let mut fleet = Fleet::start(binary(), setup).unwrap();
    if let Err(error) = scenario(&mut fleet) {
        panic!("{error:#}\n{}", fleet.logs());
    }
}

/// T7, T8.
pub(super) fn silent_connections_stop_nothing(kind: Kind) {
    run(Setup::of(kind), |fleet| stops_nothing(fleet, |store| Ok(store.silence_connections())));
}

/// T6.
pub(super) fn a_short_restart_stops_nothing(kind: Kind) {
    run(Setup::of(kind), |fleet| stops_nothing(fleet, |store| store.restart(seconds(5))));
}

/// T6, for a server that can't be relied on to restart within 5 s.
#[cfg(any(feature = "mysql", feature = "kubernetes"))]
pub(super) fn a_short_disconnect_stops_nothing(kind: Kind) {
    run(Setup::of(kind), |fleet| stops_nothing(fleet, |store| store.disconnect(seconds(5))));
}

/// T6, T8.
pub(super) fn a_short_silence_stops_nothing(kind: Kind) {
    run(Setup::of(kind), |fleet| stops_nothing(fleet, |store| Ok(store.go_silent(seconds(5)))));
}

/// T6.
pub(super) fn a_long_ttl_survives_a_long_outage(kind: Kind) {
    let ttl = seconds(100);
    let mut setup = Setup::of(kind);
    setup.max_ttl = ttl;
    run(setup, |fleet| {
        fleet.ttl = ttl;
        stops_nothing(fleet, |store| store.restart(seconds(60)))
    });
}

fn stops_nothing(
    fleet: &mut Fleet,
    fault: impl FnOnce(&mut Store) -> Result<Outage>,
) -> Result<()> {
    let resources = start_work(fleet)?;
    let outage = fault(&mut fleet.store)?;
    outlive_leases(fleet, outage);
    let history = fleet.history()?;
    for resource in resources {
        ensure!(
            history.is_kept_since(&resource, outage.start),
            "`{resource}` stopped in an outage of {:?}",
            outage.end - outage.start
        );
    }
    Ok(())
}

/// T8. The waiter's timeouts outlast the test, so it has to replace its silent connections. Redis
/// has no such setting, so there only the benchmark shows how quickly that happens.
pub(super) fn work_resumes_after_a_long_silence(kind: Kind) {
    let mut setup = Setup::of(kind);
    setup.max_ttl = ENDLESS;
    run(setup, |fleet| {
        let resources = start_work(fleet)?;
        let tokens = resources.iter().map(|it| fleet.wait_for_holder(it));
        let tokens = tokens.collect::<Result<Vec<_>>>()?;
        fleet.ttl = ENDLESS;
        if kind != Kind::Redis {
            fleet.url += "&connect_timeout=600";
        }
        let waiter = fleet.lock("lock")?;
        fleet.wait_for_log(waiter, "waiting for lock")?;

        let outage = fleet.store.go_silent(seconds(20));
        for (resource, old) in resources.iter().zip(tokens) {
            let is_kept = fleet.history()?.is_kept_since(resource, outage.start);
            ensure!(!is_kept, "`{resource}` outlived its lease");
            let new = fleet.wait_for_holder(resource)?;
            ensure!(new > old, "`{resource}` restarted with token {new}");
        }
        Ok(())
    });
}

/// J6.
pub(super) fn a_due_job_runs_once(kind: Kind, fault: Fault) {
    run(fault.setup(kind), |fleet| {
        allow_for_a_slow_start(fleet, kind);
        let jobs = fleet.daily_jobs(&[Runner::Cron])?;
        let job = &jobs.names[0];
        sleep_until(jobs.due.checked_sub(seconds(1)).context("no such time")?);
        fault.inject(&mut fleet.store)?;
        fleet.wait_for("the job to run", |it| it.start_of(job).is_some())?;
        // The other member leaves the run alone once its outcome is recorded.
        fleet.wait_for_schedules(MAX_WAIT, |all| {
            let has_succeeded = |it: &Value| it["last"]["outcome"] == "succeeded";
            all.iter().any(|it| it["name"] == **job && has_succeeded(it))
        })?;
        fleet.history().map(drop)
    });
}

/// J11. The outage outlasts every lease. Postgres fails over, because a restart keeps its identity.
pub(super) fn a_long_restart_loses_no_run(kind: Kind) {
    let has_replica = kind == Kind::Postgres;
    run(Setup { kind, max_ttl: seconds(10), has_replica }, |fleet| {
        let jobs = fleet.daily_jobs(&[Runner::Every, Runner::Cron])?;
        sleep_until(jobs.due.checked_sub(seconds(3)).context("no such time")?);
        if has_replica {
            fleet.store.fail_over(seconds(12))?;
        } else {
            fleet.store.restart(seconds(12))?;
        }
        fleet.wait_for_schedules(MAX_WAIT, |all| {
            let has_succeeded = |it: &Value| it["last"]["outcome"] == "succeeded";
            jobs.names
                .iter()
                .all(|job| all.iter().any(|it| it["name"] == **job && has_succeeded(it)))
        })?;
        let have_run =
            |history: &History| jobs.names.iter().all(|it| history.start_of(it).is_some());
        fleet.wait_for("both jobs to run", have_run).map(drop)
    });
}

/// I9. As in a deploy, the successor starts during the quarantine.
pub(super) fn a_leader_hands_off_in_a_quarantine(kind: Kind, fault: Fault) {
    run(fault.setup(kind), |fleet| {
        allow_for_a_slow_start(fleet, kind);
        let leader = fleet.candidate("election")?;
        let old = fleet.wait_for_holder("election")?;
        let outage = fault.inject(&mut fleet.store)?;
        fleet.candidate("election")?;
        outlive_leases(fleet, outage);
        let is_kept = fleet.history()?.is_kept_since("election", outage.start);
        ensure!(is_kept, "the leader stopped");

        fleet.stop(leader);
        let new = fleet.wait_for_holder("election")?;
        ensure!(new > old, "the successor has token {new}");
        ensure!(quarantine(fleet)?.is_object(), "there is no quarantine");
        Ok(())
    });
}

/// T9.
pub(super) fn candidates_outlast_a_revoked_privilege(kind: Kind) {
    run(Setup::of(kind), |fleet| {
        fleet.url = fleet.store.create_user()?;
        let leader = fleet.candidate("election")?;
        fleet.wait_for_holder("election")?;
        let standby = fleet.candidate("election")?;
        fleet.wait_for_log(standby, "waiting to become leader")?;
        // A rejected first request is fatal, so let both candidates get past theirs.
        while !fleet.has_logged(standby, "is now the leader") {
            fleet.run("resign election")?;
            fleet.wait_for_holder("election")?;
        }
        let old = fleet.wait_for_holder("election")?;

        fleet.store.allow_user(false)?;
        // The standby may not ask for the lease until it has expired.
        let repair = Instant::now() + fleet.ttl + seconds(3);
        fleet.wait_for("the leader to stop", |it| it.holder("election").is_none())?;
        sleep_until(repair);
        fleet.store.allow_user(true)?;
        let new = fleet.wait_for_holder("election")?;
        ensure!(new > old, "the new leader has token {new}");
        let are_running = fleet.is_running(leader) && fleet.is_running(standby);
        ensure!(are_running, "a candidate quit");
        Ok(())
    });
}

/// I10.
pub(super) fn the_promise_shortens_the_quarantine(kind: Kind, fault: Fault) {
    run(fault.setup(kind), |fleet| {
        fleet.run("store lossless on")?;
        // A running process checks for missing writes, and must not find any.
        fleet.candidate("election")?;
        fleet.wait_for_holder("election")?;
        fault.inject(&mut fleet.store)?;
        fleet.lock("new")?;
        fleet.wait_for_holder("new")?;
        ensure!(quarantine(fleet)?.is_null(), "the quarantine came back");

        fleet.run("restored")?;
        let quarantine = quarantine(fleet)?;
        let is_full = quarantine["seconds_left"].as_u64() > Some(ENDLESS.as_secs() / 2);
        ensure!(is_full, "{quarantine}");
        let error = fleet.run("exec --lock other --try --wait-for-store 0 true").err();
        let error = error.context("a lock was granted after a restore")?;
        ensure!(error.to_string().contains("is quarantined"), "{error}");
        Ok(())
    });
}

/// Starts a leader, a lock holder and two shard owners, and returns what they hold.
fn start_work(fleet: &mut Fleet) -> Result<Vec<String>> {
    fleet.candidate("election")?;
    fleet.lock("lock")?;
    let mut resources = vec!["election".to_owned(), "lock".to_owned()];
    resources.extend(fleet.shard_owners("shards")?);
    for resource in &resources {
        fleet.wait_for_holder(resource)?;
    }
    Ok(resources)
}

/// Waits until every lease that was last renewed before the outage has expired. A program that
/// still runs then has been renewed since.
fn outlive_leases(fleet: &Fleet, outage: Outage) {
    sleep_until(outage.start + fleet.ttl);
}

/// MySQL's crash recovery can take much longer than the 2 s that a fault is meant to last.
fn allow_for_a_slow_start(fleet: &mut Fleet, kind: Kind) {
    if kind == Kind::Mysql {
        fleet.ttl = seconds(30);
    }
}

fn quarantine(fleet: &Fleet) -> Result<Value> {
    let mut status: Value = serde_json::from_str(&fleet.run("store --json")?)?;
    Ok(status["quarantine"].take())
}

fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}
