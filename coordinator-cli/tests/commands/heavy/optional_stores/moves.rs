//! Moves a real fleet through all five stores.

use std::collections::BTreeMap;
use std::fs;
use std::process::Stdio;

use coordinator_servers::skip::found;
use coordinator_servers::{Redis, RedisProgram};
use nix::sys::signal::Signal;

use super::fixture::Store;
use crate::lab::{Lab, MAX_WAIT, Process, Running, lines_of};
use crate::postgres::start_postgres;

const SETTINGS: &str = "trust_empty_store=true&max_ttl=10s";

/// Handles the events up to the number in `limit`, for each of its shards or its item.
const CONSUMER: &str = r#"for work in $(echo "$COORDINATOR_SHARDS" | tr , ' ') $COORDINATOR_ITEM; do
    event=$("$0" checkpoint load "$work" --default 0) || exit
    while [ "$event" -lt "$(cat limit)" ]; do
        event=$((event + 1))
        echo "$work $event $COORDINATOR_TOKEN" >> log
        "$0" checkpoint save "$work" "$event" || exit
    done
done
echo caught up; exec sleep 600"#;

const CRONTAB: &str = "# coordinator: name=job
@every 2s echo job $COORDINATOR_DUE $COORDINATOR_TOKEN >> log; echo ticked
# coordinator: name=paused
@every 2s touch paused-ran; echo tocked
";

#[test]
fn a_fleet_moves_through_all_five_stores() {
    tour(false);
}

mod extended {
    #[test]
    fn a_fleet_survives_killed_moves_and_suspended_members() {
        super::tour(true);
    }
}

#[test]
fn kubernetes_reports_the_names_that_it_has_hashed() {
    let Some(store) = Store::kubernetes("trust_empty_store=true&max_ttl=1s") else {
        return;
    };
    store.expect(
        &format!("checkpoint reset gone/{} --to 1 --new-item", "x".repeat(120)),
        0,
        "seeded",
    );
    store.expect("export", 0, r#"{"type":"omitted","keyspace":"_24item_2fgone_2fxxx"#);
    store.expect("move sqlite:new.db", 1, "only has a hash");
    store.expect("move sqlite:new.db --force", 0, "are left out");
}

fn tour(is_disturbed: bool) {
    let (Some(postgres), Some(redis), Some(mysql), Some(kubernetes)) = (
        start_postgres(&[]),
        found("redis-bin", RedisProgram::find()),
        Store::mysql(SETTINGS),
        Store::kubernetes(SETTINGS),
    ) else {
        return;
    };
    let redis = Redis::start(&redis, &[]).unwrap();
    let mut store = Store { lab: Lab::new(), url: "sqlite:first.db?max_ttl=10s".into() };
    let home = store.lab.0.path().to_owned();
    fs::write(home.join("crontab"), CRONTAB).unwrap();
    // Kubernetes hashes a name of this length.
    fs::write(home.join("list"), "Acme".repeat(30)).unwrap();
    let mut cron = work(&store, 1);
    cron.until_printed("tocked");
    store.expect("schedule pause paused", 0, "paused");
    store.expect("cordon retired-host --force", 0, "");
    // Redis starts in quarantine.
    let [redis_url, postgres_url] = [redis.url(), postgres.url()].map(|it| it + "?max_ttl=10s");
    let targets =
        [redis_url, postgres_url, mysql.url, kubernetes.url, "sqlite:last.db?max_ttl=10s".into()];
    for (target, events) in targets.into_iter().zip(2..) {
        let command = format!("move {target}");
        store.expect(&command, 1, "member scheduler");
        // A suspended process could be holding SQLite's write lock.
        let is_suspended = is_disturbed && events > 2;
        if is_suspended {
            cron.child.suspend();
            if store.url.starts_with("kubernetes") {
                // Only a process that watches the member for a TTL sees it expire, as a move does.
                store.eventually("doctor", "unconfirmed: scheduler");
            } else {
                store.eventually("export", r#""backup":false"#);
            }
        } else {
            stop(&mut cron);
        }
        if events == 2 {
            fs::remove_file(home.join("paused-ran")).unwrap();
        }
        if is_disturbed {
            for step in ["reading", "writing", "tokens keep rising", "verifying", "checking"] {
                kill_at(&store, &command, step);
            }
        }
        store.expect(&command, 0, "moved group");
        let refusal = store.expect("exec --lock report -- true", 1, "has moved");
        assert!(!refusal.contains(postgres.password()), "{refusal}");
        store.expect("doctor", 1, "has moved");
        if is_suspended {
            cron.child.signal(Signal::SIGCONT);
            cron.after("has moved");
        }
        store.url = target;
        if !is_disturbed {
            restore_in_place(&store);
        }
        cron = work(&store, events);
    }
    stop(&mut cron);
    assert!(!home.join("paused-ran").exists());
    store.expect("controls", 0, "retired-host");
    store.expect("history orders", 0, "consumer-1");
    audit(&fs::read_to_string(home.join("log")).unwrap());
}

/// Runs the fleet until it has handled this many events. Returns `cron`, which is still running.
fn work(store: &Store, events: u32) -> Process {
    fs::write(store.lab.0.path().join("limit"), events.to_string()).unwrap();
    for mode in ["--shards orders --count 2", "--items tenants --items-file list"] {
        let mut consumer = store.exec(&format!("{mode} --member consumer-{events}"), CONSUMER);
        consumer.after("caught up");
        stop(&mut consumer);
    }
    let script = r#"echo "lock $(cat limit) $COORDINATOR_TOKEN" >> log"#;
    assert!(store.exec("--lock report", script).end().success());
    let mut cron = store.start("cron --member scheduler crontab");
    cron.after("ticked");
    cron.after("ticked");
    cron
}

/// Changes a stopped group, and undoes that by importing an export over it.
fn restore_in_place(store: &Store) {
    store.expect("export backup", 0, "exported");
    store.expect("checkpoint reset --all orders --to 99", 0, "");
    store.expect("schedule resume paused", 0, "");
    store.expect("uncordon retired-host", 0, "");
    store.expect("import --replace backup", 0, "will overwrite");
}

fn stop(process: &mut Process) {
    process.child.signal(Signal::SIGTERM);
    process.end();
}

/// Kills a move once it announces a step, unless it finishes first.
fn kill_at(store: &Store, command: &str, step: &str) {
    let mut command = store.command(command);
    let mut child = Running(command.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap());
    let lines = lines_of(child.0.stderr.take().unwrap());
    while lines.recv_timeout(MAX_WAIT).is_ok_and(|it| !it.contains(step)) {}
}

fn audit(log: &str) {
    let mut by_work = BTreeMap::<_, Vec<(&str, u64)>>::new();
    for line in log.lines() {
        let words: Vec<_> = line.split(' ').collect();
        by_work.entry(words[0]).or_default().push((words[1], words[2].parse().unwrap()));
    }
    let runs = by_work.remove("job").unwrap();
    assert!(runs.is_sorted_by(|a, b| a.0 < b.0 && a.1 <= b.1), "{log}");
    assert_eq!(by_work.len(), 4, "{log}");
    for events in by_work.values() {
        assert!(events.iter().map(|it| it.0).eq(["1", "2", "3", "4", "5", "6"]), "{log}");
        assert!(events.is_sorted_by(|a, b| a.1 < b.1), "{log}");
    }
}
