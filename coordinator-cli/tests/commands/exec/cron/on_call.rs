//! Alerts, probes, and ways to stop runs.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::symlink;

use nix::sys::signal::Signal::{SIGTERM, SIGUSR1};

use super::fixture::{job, start, wait_for, write};
use crate::lab::{Lab, Process};

const SLOW: &str = "echo slow began; until [ -e go ]; do sleep 0.1; done; echo slow ended";
const ALERT: &str = "echo alert $COORDINATOR_SCHEDULE $COORDINATOR_OUTCOME $COORDINATOR_ATTEMPT \
    $COORDINATOR_WILL_RETRY $COORDINATOR_DETAIL";

fn start_with_alerts(lab: &Lab, crontab: &str) -> Process {
    write(lab, "crontab", crontab);
    let mut command = lab.command("cron crontab --ttl 30s --drain-timeout 1s --on-failure");
    command.arg(ALERT);
    Process::start(command)
}

fn get(address: &str, path: &str) -> String {
    let (mut stream, mut response) = (TcpStream::connect(address).unwrap(), String::new());
    write!(stream, "GET {path} HTTP/1.0\r\n\r\n").unwrap();
    stream.read_to_string(&mut response).unwrap();
    response
}

fn status(address: &str, path: &str) -> u16 {
    get(address, path)[9..12].parse().unwrap()
}

fn address_of(process: &mut Process) -> String {
    const PREFIX: &str = "serving probes at http://";
    process.until_printed(PREFIX);
    let rest = process.seen.split_once(PREFIX).unwrap().1;
    rest.split('/').next().unwrap().to_owned()
}

#[test]
fn each_kind_of_failure_runs_the_alert_command() {
    let lab = Lab::new();
    let mut member = start_with_alerts(
        &lab,
        &format!(
            "# coordinator: name=good\n@every 1s true\n\
             # coordinator: name=bad retries=1 retry-delay=1ms\n@every 3s exit 3\n\
             # coordinator: name=hung timeout=1s\n@every 1s sleep 1000\n\
             # coordinator: name=slow\n@every 1s {SLOW}"
        ),
    );
    for line in [
        "alert bad failed 1 true exit code 3",
        "alert bad failed 2 false exit code 3",
        "alert hung timed_out 1 false timed out after 1s",
        "slow began",
    ] {
        member.until_printed(line);
    }
    member.child.signal(SIGTERM);
    member.end();
    assert!(member.seen.contains("alert slow interrupted"), "{}", member.seen);
    assert!(!member.seen.contains("alert good"), "{}", member.seen);
}

#[test]
fn a_canceled_run_stops_without_a_retry_or_an_alert() {
    let lab = Lab::new();
    let settings = "# coordinator: name=job retries=3 retry-interrupted";
    let mut member = start_with_alerts(&lab, &format!("{settings}\n@yearly {SLOW}"));
    wait_for("the schedule", || {
        let output = lab.command("schedule cancel job").output().unwrap();
        output.stdout.ends_with(b"is not running\n").then_some(())
    });
    lab.expect("schedule run job", 0, "");
    member.after("slow began");
    lab.expect("schedule cancel job", 0, "has ended (interrupted: canceled");
    write(&lab, "go", "");
    lab.expect("schedule run job --wait", 0, "");
    let history = lab.command("schedule history job --json").output().unwrap();
    let runs: Vec<serde_json::Value> = serde_json::from_slice(&history.stdout).unwrap();
    assert_eq!(runs[0]["detail"], "canceled by an operator");
    let outcomes: Vec<_> = runs.iter().map(|it| &it["outcome"]).collect();
    assert_eq!(outcomes, ["interrupted", "succeeded"]);
    member.after("slow ended");
    assert!(!member.seen.contains("alert"), "{}", member.seen);
}

#[test]
fn a_retiring_member_finishes_its_runs_and_starts_no_more() {
    let lab = Lab::new();
    let crontab = job("tick", "@every 1s echo tick") + &job("slow", &format!("@every 1s {SLOW}"));
    write(&lab, "crontab", &crontab);
    let mut old = Process::start(lab.command("cron crontab --drain-timeout 1ms --listen 0"));
    old.after("slow began");
    old.child.signal(SIGUSR1);
    old.after("starting no more runs");
    assert_eq!(status(&address_of(&mut old), "/readyz"), 503);
    let mut new = start(&lab, &crontab);
    for _ in 0..3 {
        new.after("tick");
    }
    assert!(!new.seen.contains("slow began"));
    write(&lab, "go", "");
    assert!(old.end().success());
    let after_signal = old.seen.split_once("starting no more runs").unwrap().1;
    assert!(after_signal.contains("slow ended") && !after_signal.contains("slow began"));
    new.after("slow began");
}

#[test]
fn a_watched_file_is_reloaded_when_its_symlink_is_swapped() {
    let lab = Lab::new();
    let path = |name| lab.0.path().join(name);
    let publish = |version| {
        write(&lab, version, &job("job", &format!("@every 1s echo version {version}")));
        symlink(version, path("link")).unwrap();
        fs::rename(path("link"), path("crontab")).unwrap();
    };
    publish("one");
    let mut member = Process::start(lab.command("cron crontab --watch"));
    member.after("version one");
    publish("two");
    member.after("version two");
    assert_eq!(member.seen.matches("reloaded `crontab`").count(), 1);
}

#[test]
fn the_leader_probe_follows_the_program() {
    let lab = Lab::new();
    let options = "--elect a --ttl 30s --listen 0 --kill-after 5m";
    let program = "trap 'echo stopping' TERM; echo began; until [ -e go ]; do sleep 0.1; done";
    let mut first = lab.exec(options, program);
    first.after("began");
    let mut second = lab.exec(options, "exec sleep 1000");
    let (leader, standby) = (address_of(&mut first), address_of(&mut second));
    let expect = |address: &String, path, code| {
        wait_for(path, || (status(address, path) == code).then_some(()));
    };
    expect(&standby, "/readyz", 200);
    assert_eq!([&leader, &standby].map(|it| status(it, "/leader")), [200, 503]);
    assert!(get(&leader, "/metrics").contains("\ncoordinator_member_programs 1\n"));

    first.child.signal(SIGTERM);
    first.after("stopping");
    expect(&leader, "/leader", 503);
    assert_eq!(["/healthz", "/readyz"].map(|it| status(&leader, it)), [200, 503]);
    write(&lab, "go", "");
    expect(&standby, "/leader", 200);
}

#[test]
fn a_member_is_alive_but_not_ready_while_it_waits_for_the_store() {
    let (lab, silent) = (Lab::new(), TcpListener::bind("127.0.0.1:0").unwrap());
    write(&lab, "crontab", &job("job", "@daily true"));
    let store = silent.local_addr().unwrap();
    let words = format!("cron crontab --listen 0 --wait-for-store 5m --backend redis://{store}");
    let mut member = Process::start(lab.command(&words));
    let address = address_of(&mut member);
    assert_eq!(["/healthz", "/readyz"].map(|it| status(&address, it)), [200, 503]);
    lab.expect(&format!("cron crontab --listen {address}"), 1, "cannot listen");
}
