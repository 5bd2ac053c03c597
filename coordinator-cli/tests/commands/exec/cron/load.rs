//! Large crontabs on each store.

mod audit;
mod fleet;

use coordinator_servers::skip::found;
use coordinator_servers::{Redis, RedisProgram, Stop, Tool};
use nix::sys::signal::Signal::{SIGKILL, SIGTERM};

use self::fleet::Fleet;
use super::fixture::{job, schedules, wait_for, write};
use crate::lab::{Lab, Process};
use crate::postgres::{psql, start_postgres};

#[test]
fn fifty_jobs_survive_faults_on_sqlite() {
    let Some(python) = Tool::Python.or_skip() else {
        return;
    };
    let lab = Lab::new();
    // There is no server to restart, so lock the file instead.
    survive_faults(&lab, "sqlite:fleet.db", |outage| {
        let mut command = lab.program(python);
        command.arg("-uc").arg(
            "import sqlite3; file = sqlite3.connect('fleet.db', 60); \
             file.execute('begin exclusive'); print('acquired'); input()",
        );
        let mut locker = Process::start(command);
        locker.after("acquired");
        outage();
    });
}

#[test]
fn fifty_jobs_survive_faults_on_postgres() {
    let Some(mut server) = start_postgres(&[]) else {
        return;
    };
    survive_faults(&Lab::new(), &server.url(), |outage| {
        server.stop(Stop::Fast).unwrap();
        outage();
        server.start_again().unwrap();
    });
}

#[test]
fn fifty_jobs_survive_faults_on_redis() {
    // The history can only be complete if it survives the crash. Redis then writes each command to
    // the file before replying.
    let Some(mut server) = start_redis(&[("appendonly", "yes"), ("appendfsync", "no")]) else {
        return;
    };
    survive_faults(&Lab::new(), &server.url(), |outage| {
        server.crash().unwrap();
        outage();
        server.start_again().unwrap();
    });
}

#[test]
fn a_thousand_schedules_share_six_postgres_connections() {
    let Some(server) = start_postgres(&[]) else {
        return;
    };
    let query = "SELECT count(*) FROM pg_stat_activity \
        WHERE backend_type = 'client backend' AND pid <> pg_backend_pid()";
    check_connections(&server.url(), 6, || psql(&server, query).parse().unwrap());
}

#[test]
fn a_thousand_schedules_share_five_redis_connections() {
    let Some(server) = start_redis(&[]) else {
        return;
    };
    let url = format!("{}?trust_empty_store=true", server.url());
    check_connections(&url, 5, || {
        server.ask(&["CLIENT", "LIST"]).unwrap().text().lines().count() - 1
    });
}

fn start_redis(settings: &[(&str, &str)]) -> Option<Redis> {
    let program = found("redis-bin", RedisProgram::find())?;
    Some(Redis::start(&program, settings).unwrap())
}

/// Injects each fault while a job is running. `restart` must stop the store, run the callback, and
/// start the store again.
fn survive_faults(lab: &Lab, url: &str, restart: impl FnOnce(&dyn Fn())) {
    let Some(skew) = crate::exec::skew::library(lab.0.path(), 30 * 86_400) else {
        return;
    };
    let mut fleet = Fleet::start(lab, url);
    fleet.await_recovery("startup");

    fleet.edit_crontab();
    fleet.reload(0);
    fleet.await_recovery("a reload on one member");
    fleet.reload(1);
    fleet.reload(2);
    fleet.finish_rollout();
    fleet.await_recovery("a reload on every member");

    fleet.edit_crontab();
    // The last new member's clock stays 30 days ahead until that member is killed.
    for preload in [None, None, Some(&*skew)] {
        fleet.replace_oldest(SIGTERM, preload);
    }
    fleet.finish_rollout();
    fleet.await_recovery("a rolling deploy with a skewed clock");

    let held = fleet.hold_job();
    restart(&|| held.await_exit());
    drop(held);
    fleet.await_recovery("a store restart");

    for _ in 0..3 {
        fleet.replace_oldest(SIGKILL, None);
    }
    fleet.await_recovery("killing each member");

    let (history, log) = fleet.stop();
    audit::check(&history, &log);
}

fn check_connections(url: &str, limit: usize, count: impl Fn() -> usize) {
    let lab = Lab::new();
    let idle = (1..1000).map(|at| job(&format!("idle-{at}"), "0 0 29 2 * true"));
    let crontab: String = idle.chain([job("tick", "@every 1s echo tick")]).collect();
    write(&lab, "crontab", &crontab);
    let mut member =
        Process::start(lab.command(&format!("cron crontab -q --ttl 30s --backend {url}")));
    // Startup can take minutes on an overloaded machine, so only time out if it stalls.
    let mut stored = 0;
    while stored < 1000 {
        stored = wait_for("more schedules", || {
            Some(schedules(&lab, Some(url)).len()).filter(|count| *count > stored)
        });
    }
    member.after("tick");
    // The server may not have noticed yet that `schedules` has disconnected.
    wait_for("the connection count to be within the limit", || {
        (1..=limit).contains(&count()).then_some(())
    });
}
