//! Starting with a store that is local, read-only or not ready yet.

use coordinator_servers::skip::found;
use coordinator_servers::{Postgres, Redis, RedisProgram, Stop, Tool};

use crate::lab::{Lab, Process, binary};
use crate::postgres::start_postgres;

const MODES: [&str; 7] = [
    "--lock a",
    "--lock a --try",
    "--lock a --wait 100ms",
    "--elect a",
    "--shards a --count 1",
    "--dense b",
    "--every @daily --name a",
];

/// Returns a server, and a URL that skips its initial quarantine.
pub(crate) fn start_redis() -> Option<(Redis, String)> {
    let server = Redis::start(&found("redis-bin", RedisProgram::find())?, &[]).unwrap();
    let url = format!("{}?trust_empty_store=true", server.url());
    Some((server, url))
}

fn assert_unusable(lab: &Lab, url: &str) {
    let start = |mode| lab.exec(&format!("--backend {url} --ttl 1s {mode}"), "true");
    for mut process in MODES.map(start) {
        assert_eq!(process.end().code(), Some(69), "{}", process.seen);
    }
}

fn waiting_for_store(lab: &Lab, url: &str, words: &str) -> Process {
    let mut command = lab.command(&format!("--backend {url} {words}"));
    command.env("COORDINATOR_WAIT_FOR_STORE", "1h");
    let mut process = Process::start(command);
    process.after("waiting for the store");
    process
}

#[test]
fn quiet_mode_is_silent_if_the_lock_is_busy() {
    let (lab, lock) = (Lab::new(), "--backend sqlite:a.db --ttl 30s --lock a");
    let mut holder = lab.exec(lock, "echo ready; cat");
    holder.after("ready");
    assert_eq!(lab.expect(&format!("exec {lock} -q --try true"), 75, ""), "");
}

#[test]
fn a_redis_that_rejects_writes_is_unusable_until_it_recovers() {
    let Some((server, url)) = start_redis() else {
        return;
    };
    let lab = Lab::new();
    lab.expect(&format!("exec --backend {url} --lock a true"), 0, "");
    let require_replicas = |count| server.ask(&["CONFIG", "SET", "min-replicas-to-write", count]);
    require_replicas("1").unwrap();
    assert_unusable(&lab, &url);
    let mut process = waiting_for_store(&lab, &url, "exec --lock b --try true");
    require_replicas("0").unwrap();
    assert!(process.end().success(), "{}", process.seen);
}

#[test]
fn a_quarantine_does_not_hide_that_writes_are_rejected() {
    let Some((server, _)) = start_redis() else {
        return;
    };
    let (lab, url) = (Lab::new(), server.url());
    let lock = format!("--backend {url}?max_ttl_seconds=3 --ttl 1s --lock");
    // The first use of the store starts its quarantine.
    lab.exec(&format!("{lock} a --try"), "true").end();
    for setting in ["min-replicas-max-lag", "min-replicas-to-write"] {
        server.ask(&["CONFIG", "SET", setting, "1"]).unwrap();
    }
    lab.expect(&format!("exec {lock} b true"), 69, "");
}

#[test]
fn schedule_commands_report_rejected_writes() {
    let Some((server, url)) = start_redis() else {
        return;
    };
    let lab = Lab::new();
    let options = format!("--backend {url} --ttl 30s --every @yearly --name a");
    let mut member = lab.exec(&options, "true");
    member.after("waiting for the next run");
    server.ask(&["CONFIG", "SET", "min-replicas-to-write", "1"]).unwrap();
    for action in ["pause", "reset", "run"] {
        let message = format!("cannot {action} schedule `a`");
        lab.expect(&format!("schedule {action} a --backend {url}"), 69, &message);
    }
}

#[test]
fn a_redis_replica_is_unusable() {
    let Some((primary, _)) = start_redis() else {
        return;
    };
    let replica = Redis::replica_of(&primary, primary.port(), &[]).unwrap();
    assert_unusable(&Lab::new(), &replica.url());
}

#[test]
fn a_postgres_standby_is_unusable() {
    let Some(primary) = start_postgres(&[]) else {
        return;
    };
    let standby = Postgres::standby_of(&primary, primary.port(), &[]).unwrap();
    assert_unusable(&Lab::new(), &standby.url());
}

#[test]
fn a_read_only_sqlite_file_is_unusable() {
    let Some(unshare) = Tool::Unshare.or_skip() else {
        return;
    };
    let lab = Lab::new();
    lab.expect("exec --backend sqlite:a.db --lock a true", 0, "");
    for mode in MODES {
        // Permission bits wouldn't stop root.
        let script = format!(
            "mount --bind -o ro a.db a.db && exec \"$0\" exec --backend sqlite:a.db --ttl 1s {mode} true"
        );
        let mut command = lab.program(&unshare);
        command.args(["-rm", "sh", "-c", &script, &binary()]);
        let mut process = Process::start(command);
        assert_eq!(process.end().code(), Some(69), "{}", process.seen);
    }
}

#[test]
fn commands_can_wait_for_a_store_that_is_still_starting() {
    let Some(mut server) = start_postgres(&[]) else {
        return;
    };
    let (lab, url) = (Lab::new(), server.url());
    server.stop(Stop::Fast).unwrap();
    lab.expect(&format!("members --backend {url} --wait-for-store 100ms"), 69, "cannot connect");
    let commands = ["migrate", "exec --every @daily --name a true"];
    let [mut migrate, mut exec] = commands.map(|words| waiting_for_store(&lab, &url, words));
    server.start_again().unwrap();
    assert!(migrate.end().success(), "{}", migrate.seen);
    exec.after("waiting to");
    let url = url.replace(server.password(), "wrong");
    lab.expect(&format!("members --backend {url} --wait-for-store 1h"), 69, "password");
}

#[test]
fn a_quarantine_is_explained_once() {
    let Some((server, _)) = start_redis() else {
        return;
    };
    let exec = format!("exec --backend {}?max_ttl_seconds=900 --lock a", server.url());
    let lab = Lab::new();
    let text = lab.expect(&format!("{exec} --wait 100ms true"), 75, "");
    assert_eq!(text.matches("lost data").count(), 1, "{text}");
    lab.expect(&format!("{exec} --try true"), 69, "");
}
