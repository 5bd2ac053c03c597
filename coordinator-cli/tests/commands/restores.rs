//! Restoring a backup over a used group, and what `export`, `import` and `move` warn about.

use std::fs;
use std::time::{Duration, UNIX_EPOCH};

use coordinator_core::{FencingToken, Position, ShardId, StoredCheckpoint};
use coordinator_servers::skip::found;
use coordinator_servers::{Redis, RedisProgram};
use nix::sys::signal::Signal;

use crate::lab::{Lab, Process, binary};

/// A short `max_ttl` shortens the wait for the clock.
const OLD: &str = "--backend sqlite:old.db?max_ttl=1s";
const NEW_URL: &str = "sqlite:new.db?max_ttl=1s";
const SEED: &str = "checkpoint reset --all orders --to 4 --new-shards 2";

const CRONTAB: &str = "# coordinator: name=job
@every 1s echo $COORDINATOR_DUE $COORDINATOR_TOKEN >> runs; echo ticked
";

/// Z7, Z8.
#[test]
fn a_live_fleet_is_restored_to_the_same_url_after_redis_is_wiped() {
    let Some(program) = found("redis-bin", RedisProgram::find()) else {
        return;
    };
    let lab = Lab::new();
    let redis = Redis::start(&program, &[]).unwrap();
    let store = format!("--backend {}?max_ttl=4s", redis.url());
    fs::write(lab.0.path().join("crontab"), CRONTAB).unwrap();
    let consumer = format!(
        "event=$({0} checkpoint load 0 --default 0) && {0} checkpoint save 0 $((event + 1)) && \
         echo $event $COORDINATOR_TOKEN >> grants && echo resumed=$event && exec sleep 600",
        binary()
    );
    let start = || {
        let cron = Process::start(lab.command(&format!("cron {store} --ttl 4s crontab")));
        let options = format!("{store} --ttl 4s --shards orders --count 1");
        (cron, lab.exec(&options, &consumer))
    };
    let stop = |processes: [Process; 2]| {
        for mut process in processes {
            process.child.signal(Signal::SIGTERM);
            process.end();
        }
    };
    let seed = "checkpoint reset orders/0 --to 1000 --new-shards 1";
    lab.expect(&format!("{store} {seed}"), 0, "seeded");
    let (mut cron, mut worker) = start();
    worker.after("resumed=");
    cron.after("ticked");
    lab.expect(&format!("{store} export backup"), 0, "running group");
    let backup = fs::read_to_string(lab.0.path().join("backup")).unwrap();
    cron.after("ticked");

    redis.ask(&["FLUSHALL"]).unwrap();
    worker.after("resumed=0");
    let restore = format!("{store} import --replace backup");
    lab.expect(&restore, 1, "is in use");
    stop([cron, worker]);
    lab.expect(&format!("{store} import backup"), 1, "pass --replace");
    let output = lab.expect(&restore, 0, "will overwrite its checkpoints (orders)");
    assert!(output.contains("no group in this store"), "{output}");

    let (mut cron, mut worker) = start();
    let position = format!(r#""position":"{}""#, worker.after("resumed="));
    assert!(backup.contains(&position), "{position} {backup}");
    cron.after("ticked");
    stop([cron, worker]);
    let runs = read_log(&lab, "runs");
    assert!(runs.is_sorted_by(|a, b| a.0 < b.0 && a.1 <= b.1), "{runs:?}");
    assert!(runs[0].1 < runs[runs.len() - 1].1, "{runs:?}");
    let grants = read_log(&lab, "grants");
    assert!(grants.is_sorted_by(|a, b| a.1 < b.1), "{grants:?}");
}

#[test]
fn a_trial_of_the_new_url_does_not_block_a_move() {
    let lab = Lab::new();
    lab.expect(&format!("{OLD} {SEED}"), 0, "seeded");
    let new = "--backend sqlite:new.db";
    for mode in ["--lock", "--elect"] {
        lab.expect(&format!("exec {new} {mode} trial -- true"), 0, "");
    }
    for command in ["doctor", "status", "schedules"] {
        lab.expect(&format!("{new} {command}"), 0, "");
    }
    lab.expect(&format!("{OLD} move sqlite:new.db"), 0, "moved group");
}

#[test]
fn a_second_move_after_a_rollback_needs_replace() {
    let lab = Lab::new();
    for (words, code, part) in [
        (SEED.to_owned(), 0, "seeded"),
        (format!("move {NEW_URL}"), 0, "moved group"),
        ("unmark --force".into(), 0, "removed"),
        ("checkpoint reset orders/0 --to 9 --new-shards 2".into(), 0, "seeded"),
        (format!("move {NEW_URL}"), 1, "pass --replace"),
        (format!("move --replace --dry-run {NEW_URL}"), 0, "will overwrite"),
        (format!("move --replace {NEW_URL}"), 0, "moved group"),
    ] {
        lab.expect(&format!("{OLD} {words}"), code, part);
    }
    let export = format!("--backend {NEW_URL} export");
    lab.expect(&export, 0, r#""position":"9""#);
}

/// Z4.
#[test]
fn repeating_a_finished_move_with_replace_keeps_the_live_data() {
    let lab = Lab::new();
    let new = format!("--backend {NEW_URL}");
    let again = format!("{OLD} move --replace {NEW_URL}");
    lab.expect(&format!("{OLD} {SEED}"), 0, "seeded");
    lab.expect(&again, 0, "moved group");
    lab.expect(&format!("{new} checkpoint reset orders/0 --to 5000 --new-shards 2"), 0, "");
    for flags in ["", " --dry-run"] {
        let output = lab.expect(&format!("{again}{flags}"), 0, "nothing to do");
        assert!(output.contains("--force copies the old data again"), "{output}");
        lab.expect(&format!("{again}{flags} --json"), 0, "already_done");
    }
    lab.expect(&format!("{again} --force --dry-run"), 0, "will overwrite");
    lab.expect(&format!("{new} export"), 0, r#""position":"5000""#);

    lab.expect(&format!("{again} --force"), 0, "will overwrite");
    let export = lab.expect(&format!("{new} export"), 0, r#""position":"4""#);
    assert!(!export.contains(r#""position":"5000""#), "{export}");
}

/// Z8.
#[test]
fn a_job_that_the_backup_lacks_stays_paused() {
    let lab = Lab::new();
    lab.expect(&format!("{OLD} {SEED}"), 0, "seeded");
    lab.expect(&format!("{OLD} export backup"), 0, "exported");
    let start = || lab.exec(&format!("{OLD} --ttl 1s --every 0_0_29_2_* --name job"), "true");
    let mut job = start();
    job.after("next run");
    job.child.signal(Signal::SIGTERM);
    job.end();
    lab.expect(&format!("{OLD} export newer"), 0, "exported");
    lab.expect(&format!("{OLD} schedule pause job"), 0, "");
    lab.expect(&format!("{OLD} import --replace backup"), 0, "imported");
    let output = lab.expect(&format!("{OLD} import --replace --dry-run newer"), 0, "pauses (job)");
    assert!(!output.contains("stay paused"), "{output}");
    let other = format!("--backend {NEW_URL}");
    let target = OLD.trim_start_matches("--backend ");
    lab.expect(&format!("{other} {SEED}"), 0, "seeded");
    for flags in ["--replace --dry-run", "--replace"] {
        lab.expect(&format!("{other} move {flags} {target}"), 0, "will stay paused: job;");
    }
    assert_eq!(start().after("schedule `job` is "), "paused");
}

#[test]
fn a_dry_run_of_an_import_describes_the_file_and_changes_nothing() {
    let lab = Lab::new();
    let old = "--backend sqlite:old.db";
    let mut worker =
        lab.exec(&format!("{old} --shards orders --count 1 --member a"), "echo up; exec sleep 600");
    worker.after("up");
    lab.expect(&format!("{old} export backup"), 0, "running group");
    let backup = fs::read_to_string(lab.0.path().join("backup")).unwrap();
    let header: serde_json::Value = serde_json::from_str(backup.lines().next().unwrap()).unwrap();
    let date = &header["exported_at"].as_str().unwrap()[..19];
    let file = format!("from group `default`, and was exported at {date}Z");

    let check = format!("{old} import --dry-run backup");
    for (flags, code, part) in [
        ("", 1, "pass --replace"),
        (" --group other", 1, "--rename"),
        (" --replace", 0, "would overwrite its checkpoints (orders)"),
        (" --replace", 0, "would start a quarantine"),
        (" --replace", 0, "before you import it: member a"),
    ] {
        let output = lab.expect(&format!("{check}{flags}"), code, part);
        assert!(output.contains(&file), "{output}");
    }
    lab.expect(&format!("{check} --replace --json"), 0, r#""overwrites":["checkpoints (orders)"]"#);
    // A mark or a quarantine would refuse this.
    lab.expect(&format!("exec {old} --lock free --try -- true"), 0, "");

    lab.expect("--backend sqlite:new.db import --dry-run backup", 0, "would overwrite nothing");
    assert!(!lab.0.path().join("new.db").exists());
}

/// A writable connection would start the quarantine of a new or wiped Redis.
#[test]
fn a_dry_run_of_an_import_writes_nothing_to_an_empty_redis() {
    let Some(program) = found("redis-bin", RedisProgram::find()) else {
        return;
    };
    let lab = Lab::new();
    let redis = Redis::start(&program, &[]).unwrap();
    lab.expect(&format!("{OLD} {SEED}"), 0, "seeded");
    lab.expect(&format!("{OLD} export backup"), 0, "exported");
    let check = format!("--backend {} import --replace --dry-run backup", redis.url());
    lab.expect(&check, 0, "would overwrite nothing");
    let keyspace = redis.ask(&["INFO", "keyspace"]).unwrap().text();
    assert!(!keyspace.contains("keys="), "{keyspace}");
}

#[test]
fn an_export_from_the_old_url_does_not_replace_a_backup() {
    let lab = Lab::new();
    lab.expect(&format!("{OLD} {SEED}"), 0, "seeded");
    lab.expect(&format!("{OLD} move {NEW_URL}"), 0, "moved group");
    lab.expect(&format!("--backend {NEW_URL} export file"), 0, "exported");
    let read = || fs::read_to_string(lab.0.path().join("file")).unwrap();
    let backup = read();
    lab.expect(&format!("{OLD} export file"), 1, "was kept");
    assert_eq!(read(), backup);
    lab.expect(&format!("{OLD} export outdated"), 0, "has moved to");
}

#[tokio::test]
async fn an_export_warns_about_a_token_from_the_future() {
    let lab = Lab::new();
    let url = format!("sqlite:{}/old.db?max_ttl=1s", lab.0.path().display());
    let backend = coordinator_node::connect(&url).await.unwrap();
    let future = UNIX_EPOCH.elapsed().unwrap() + Duration::from_hours(30 * 24);
    let claimed = StoredCheckpoint {
        fence: FencingToken::new(future.as_millis().try_into().unwrap()),
        position: Some(Position::new("4")),
    };
    let checkpoints = backend.checkpoints.unwrap();
    checkpoints
        .replace(&"default".into(), &"orders".into(), ShardId::new(0), &claimed)
        .await
        .unwrap();
    lab.expect(&format!("{OLD} export file"), 0, "can't be imported for 719h");
}

#[test]
fn a_dry_run_shows_the_downtime() {
    let lab = Lab::new();
    let old = "--backend sqlite:old.db?max_ttl=200s";
    lab.expect(&format!("{old} {SEED}"), 0, "seeded");
    let check = format!("{old} move --dry-run sqlite:new.db");
    lab.expect(&check, 0, "s of downtime");
    lab.expect(&format!("{check} --json"), 0, "downtime_seconds");
}

#[test]
fn a_target_without_persistence_gets_a_warning() {
    let Some(program) = found("redis-bin", RedisProgram::find()) else {
        return;
    };
    let lab = Lab::new();
    let redis = Redis::start(&program, &[("appendonly", "no")]).unwrap();
    lab.expect(&format!("{OLD} {SEED}"), 0, "seeded");
    let check = format!("{OLD} move --dry-run {}", redis.url());
    let output = lab.expect(&check, 0, "in a crash (appendonly = no");
    assert!(output.contains("the target's quarantine"), "{output}");
    let settings = [("appendonly", "yes"), ("appendfsync", "always")];
    let durable = Redis::start(&program, &settings).unwrap();
    let check = format!("{OLD} move --dry-run {}", durable.url());
    let output = lab.expect(&check, 0, "can be moved");
    assert!(!output.contains("in a crash"), "{output}");
}

/// Returns the event or due time on each line, and its token.
fn read_log(lab: &Lab, name: &str) -> Vec<(String, u64)> {
    let log = fs::read_to_string(lab.0.path().join(name)).unwrap();
    log.lines()
        .map(|line| line.split_once(' ').unwrap())
        .map(|(event, token)| (event.to_owned(), token.parse().unwrap()))
        .collect()
}
