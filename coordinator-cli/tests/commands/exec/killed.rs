//! Failover after the supervisor is killed. The TTL is longer than any test waits, so a takeover
//! proves that the lease was released.
#![cfg(target_os = "linux")]

use std::fs;
use std::time::Instant;

use nix::sys::signal::Signal::{SIGKILL, SIGSTOP, SIGTERM};
use nix::sys::signal::kill;
use nix::unistd::Pid;

use crate::exec::services::{after_python, children};
use crate::exec::startup::start_redis;
use crate::lab::{Lab, MAX_WAIT, Process};
use crate::postgres::start_postgres;

const SQLITE: &str = "sqlite:fleet.db";
/// The program and its child both hold a file lock until they exit.
const EXCLUSIVE: &str = "exec 9> guard; flock -n 9 || echo OVERLAP; sleep 1000 & echo ready; wait";

fn options(url: &str, mode: &str) -> String {
    let separator = if url.contains('?') { '&' } else { '?' };
    format!("--backend {url}{separator}max_ttl_seconds=600 --ttl 600s {mode}")
}

pub(crate) fn helper(process: &Process, name: &str) -> Pid {
    let began = Instant::now();
    let is_named = |pid: &Pid| {
        fs::read_to_string(format!("/proc/{pid}/comm")).is_ok_and(|comm| comm.trim() == name)
    };
    loop {
        if let Some(pid) = children(process).into_iter().find(is_named) {
            return pid;
        }
        assert!(began.elapsed() < MAX_WAIT, "{name} didn't start");
    }
}

/// Suspends a process that uses [`SQLITE`]. In the middle of a transaction, it would block the others.
pub(crate) fn suspend_between_transactions(lab: &Lab, process: &Process) {
    let transactions = fs::File::open(lab.0.path().join("fleet.db-run/lock")).unwrap();
    transactions.lock().unwrap();
    process.child.suspend();
    transactions.unlock().unwrap();
}

#[track_caller]
fn assert_takes_over(standby: &mut Process) {
    standby.after("ready");
    standby.child.signal(SIGTERM);
    standby.end();
    assert!(!standby.seen.contains("OVERLAP"), "{}", standby.seen);
}

/// W9.
fn a_standby_takes_over_in_every_mode(url: &str) {
    let lab = Lab::new();
    for mode in [
        "--elect a",
        "--lock b",
        "--lock e --lock f",
        "--semaphore g --limit 1",
        "--write-lock h",
        "--items i --items-command echo_x",
        "--shards c --count 1",
        "--every *_*_*_*_*_* --name d --drain-timeout 100ms",
    ] {
        let mut leader = lab.exec(&options(url, mode), EXCLUSIVE);
        leader.after("ready");
        let mut standby = lab.exec(&options(url, mode), EXCLUSIVE);
        standby.after("waiting");
        leader.child.signal(SIGKILL);
        leader.end();
        assert!(!leader.seen.contains("left to expire"), "{}", leader.seen);
        assert_takes_over(&mut standby);
    }
}

#[test]
fn a_standby_takes_over_on_sqlite() {
    a_standby_takes_over_in_every_mode(SQLITE);
}

#[test]
fn a_standby_takes_over_on_postgres() {
    if let Some(server) = start_postgres(&[]) {
        a_standby_takes_over_in_every_mode(&server.url());
    }
}

#[test]
fn a_standby_takes_over_on_redis() {
    if let Some((_server, url)) = start_redis() {
        a_standby_takes_over_in_every_mode(&url);
    }
}

/// W9.
#[test]
fn a_killed_reader_and_a_killed_waiting_writer_do_not_block_the_next_writer() {
    let lab = Lab::new();
    let (read, write) = (options(SQLITE, "--read-lock a"), options(SQLITE, "--write-lock a"));
    let mut reader = lab.exec(&read, EXCLUSIVE);
    reader.after("ready");
    let mut writer = lab.exec(&write, EXCLUSIVE);
    // New readers are turned away once the writer is waiting.
    let began = Instant::now();
    while lab.exec(&format!("{read} --try"), "true").end().success() {
        assert!(began.elapsed() < MAX_WAIT);
    }
    writer.child.signal(SIGKILL);
    writer.end();
    reader.child.signal(SIGKILL);
    assert_takes_over(&mut lab.exec(&write, EXCLUSIVE));
}

#[test]
fn drain_fails_if_the_member_is_killed() {
    let (postgres, redis) = (start_postgres(&[]), start_redis());
    let mut urls = vec![SQLITE.to_owned()];
    if let Some(server) = &postgres {
        urls.push(server.url());
    }
    urls.extend(redis.as_ref().map(|(_, url)| url.clone()));
    for url in urls {
        let lab = Lab::new();
        let options = format!("--backend {url} --elect a --member x --drain-timeout 1h");
        let program = "trap 'echo trapped' TERM; echo ready; while :; do sleep 1000 & wait; done";
        let mut member = lab.exec(&options, program);
        member.after("ready");
        let mut drain = Process::start(lab.command(&format!("--backend {url} drain x")));
        member.after("trapped");
        member.child.signal(SIGKILL);
        drain.after("did not leave cleanly");
        assert_eq!(drain.end().code(), Some(1));
        member.end();
        assert!(!member.seen.contains("left to expire"), "{}", member.seen);
    }
}

/// W9.
#[test]
fn cron_releases_the_leases_of_all_running_jobs() {
    let lab = Lab::new();
    // A job only holds a lease while it runs.
    fs::write(lab.0.path().join("job"), "echo ready; sleep 1000").unwrap();
    let crontab =
        "# coordinator: name=a\n@every 1s sh job a\n# coordinator: name=b\n@every 1s sh job b\n";
    fs::write(lab.0.path().join("crontab"), crontab).unwrap();
    let cron = format!("cron {} crontab", options(SQLITE, "--member doomed"));
    let mut leader = Process::start(lab.command(&cron));
    leader.after("ready");
    leader.after("ready");
    let held = || {
        let leaders = lab.expect(&format!("--backend {SQLITE}?max_ttl_seconds=600 leaders"), 0, "");
        leaders.matches("doomed").count()
    };
    assert_eq!(held(), 2);
    leader.child.signal(SIGKILL);
    leader.end();
    assert_eq!(held(), 0);
}

/// W9.
#[test]
fn the_group_is_killed_before_the_release_even_without_a_watchdog() {
    let lab = Lab::new();
    let options = options(SQLITE, "--lock a");
    let mut leader = lab.exec(&options, EXCLUSIVE);
    leader.after("ready");
    let mut standby = lab.exec(&options, EXCLUSIVE);
    standby.after("waiting");
    let watchdog = helper(&leader, "lease-watchdog");
    leader.child.signal(SIGSTOP);
    kill(watchdog, SIGKILL).unwrap();
    leader.child.signal(SIGKILL);
    assert_takes_over(&mut standby);
}

/// W9.
#[test]
fn zombies_that_are_never_reaped_do_not_prevent_the_release() {
    let adopt_orphans = "import ctypes; ctypes.CDLL(None).prctl(36, 1, 0, 0, 0)
if os.fork(): input(); sys.exit()";
    let Some(wrapper) = after_python(adopt_orphans) else {
        return;
    };
    let lab = Lab::new();
    let options = options(SQLITE, "--lock a");
    let mut parent = lab.program("sh");
    let exec = format!("exec {options} -- sh -c");
    parent.args(["-c", &wrapper, "sh", &crate::lab::binary()]);
    parent.args(exec.split(' '));
    parent.arg(format!("echo supervisor=$(cut -d' ' -f4 /proc/$PPID/stat); {EXCLUSIVE}"));
    let mut parent = Process::start(parent);
    let supervisor = Pid::from_raw(parent.after("supervisor=").parse().unwrap());
    parent.after("ready");
    kill(supervisor, SIGKILL).unwrap();
    assert_takes_over(&mut lab.exec(&options, EXCLUSIVE));
}

/// W10.
#[test]
fn a_late_releaser_spares_a_successor_with_the_same_name() {
    let lab = Lab::new();
    let mode = "--elect a --member same";
    let mut first = lab.exec(&options(SQLITE, mode).replace("600s", "3s"), EXCLUSIVE);
    first.after("ready");
    // A suspended supervisor loses its lease, but its releaser only acts once it is killed.
    suspend_between_transactions(&lab, &first);
    let mut second = lab.exec(&options(SQLITE, mode), EXCLUSIVE);
    second.after("ready");
    first.child.signal(SIGKILL);
    first.end();
    assert!(!first.seen.contains("left to expire"), "{}", first.seen);
    lab.expect(&format!("--backend {SQLITE}?max_ttl_seconds=600 leaders"), 0, "same");
    lab.expect(&format!("--backend {SQLITE}?max_ttl_seconds=600 members --json"), 0, "same");
}

#[test]
fn the_releaser_is_idle_and_shows_no_url_while_the_supervisor_lives() {
    let lab = Lab::new();
    let mut leader = lab.exec(&options(SQLITE, "--lock a"), EXCLUSIVE);
    leader.after("ready");
    let releaser = helper(&leader, "lease-releaser");
    let count = |folder| fs::read_dir(format!("/proc/{releaser}/{folder}")).unwrap();
    assert_eq!(count("task").count(), 1);
    // Apart from its standard streams, it only has what it inherited from the test runner.
    for file in count("fd").flatten() {
        let number: u32 = file.file_name().to_str().unwrap().parse().unwrap();
        if number > 2 {
            let inherited = fs::read_link(format!("/proc/self/fd/{number}")).ok();
            assert_eq!(file.path().read_link().ok(), inherited);
        }
    }
    let arguments = fs::read(format!("/proc/{releaser}/cmdline")).unwrap();
    assert_eq!(arguments, b"lease-releaser\0");
}

#[test]
fn the_releaser_does_nothing_after_a_graceful_stop() {
    let Some((server, url)) = start_redis() else {
        return;
    };
    let mut admin = server.connection().unwrap();
    let lab = Lab::new();
    for mode in ["--elect a", "--shards b --count 1", "--items c --items-command echo_x"] {
        let mut member = lab.exec(&options(&url, mode), "echo ready; exec sleep 1000");
        member.after("ready");
        admin.ask(&["CONFIG", "RESETSTAT"]).unwrap();
        member.child.signal(SIGTERM);
        // This also waits for the releaser, which shares the output.
        member.end();
        let connections = admin.info("stats", "total_connections_received").unwrap();
        assert_eq!(connections.as_deref(), Some("0"), "{mode}");
    }
}

#[test]
fn the_releaser_gives_up_if_the_store_does_not_respond() {
    let Some((server, url)) = start_redis() else {
        return;
    };
    let lab = Lab::new();
    let mut leader = lab.exec(&format!("--backend {url} --ttl 5s --lock a"), EXCLUSIVE);
    leader.after("ready");
    server.ask(&["CLIENT", "PAUSE", "600000"]).unwrap();
    leader.child.signal(SIGKILL);
    leader.after("left to expire");
    leader.end();
}
