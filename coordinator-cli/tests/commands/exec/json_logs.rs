//! Tests `--log-format json`.

use coordinator_servers::skip::found;
use coordinator_servers::{Redis, RedisProgram};
use nix::sys::signal::Signal::{SIGKILL, SIGTERM};
use serde_json::Value;

use crate::lab::{Lab, Process};

/// Checks that every line is a JSON message, and returns the first one that contains `part`.
#[track_caller]
fn message(log: &str, part: &str) -> Value {
    let lines = log.lines().map(|it| serde_json::from_str(it).expect(log));
    let mut lines: Vec<Value> = lines.collect();
    lines.retain(|it| it["message"].as_str().unwrap().contains(part));
    lines.first().expect(log).clone()
}

#[test]
fn a_failed_run_has_a_level_a_time_and_a_schedule() {
    let lab = Lab::new();
    lab.script("crontab", "RANDOM_DELAY=5\n# coordinator: name=job\n@every 1s false");
    for words in ["cron crontab", "exec -q --every 1s --name job false"] {
        let mut member = Process::start(lab.command(&format!("--log-format json {words}")));
        member.after("failed after");
        member.child.signal(SIGTERM);
        member.end();
        let line = message(&member.seen, "failed after");
        assert_eq!([&line["level"], &line["schedule"]], ["WARN", "job"]);
        line["timestamp"].as_str().unwrap().parse::<jiff::Timestamp>().unwrap();
    }
}

#[test]
fn errors_are_redacted_and_escaped() {
    let lab = Lab::new();
    let log = lab.expect("cron --log-format json redis://:hunter2@cache/0", 1, "");
    assert_eq!(message(&log, "cannot read")["level"], "ERROR");
    assert!(!log.contains("hunter2"), "{log}");
    let name = "a\"\n\x1b\u{9b}";
    let log = lab.expect(&format!("cron --log-format json {name}"), 1, r"\u009b");
    message(&log, name);
}

#[test]
fn the_variable_selects_the_format_unless_it_is_empty() {
    let lab = Lab::new();
    for (value, start) in [("json", "{"), ("", "coordinator: "), ("xml", "error: invalid value")] {
        let output =
            lab.command("cron missing").env("COORDINATOR_LOG_FORMAT", value).output().unwrap();
        assert!(output.stderr.starts_with(start.as_bytes()), "{output:?}");
    }
}

#[test]
fn helper_processes_use_the_same_format() {
    let Some(program) = found("redis-bin", RedisProgram::find()) else {
        return;
    };
    let (lab, mut server) = (Lab::new(), Redis::start(&program, &[]).unwrap());
    let url = format!("{}?trust_empty_store=true", server.url());
    let options = format!("--log-format json --backend {url} --elect a");
    let mut member = lab.exec(&options, r#"echo '{"message":"began"}'; exec sleep 1000"#);
    member.after("began");
    server.crash().unwrap();
    member.child.signal(SIGKILL);
    member.end();
    assert_eq!(message(&member.seen, "the supervisor is gone")["level"], "ERROR");
}
