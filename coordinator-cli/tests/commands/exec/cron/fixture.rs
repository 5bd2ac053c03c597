//! Writes crontabs, starts members and reads their schedules.

use std::fs;
use std::time::{Duration, Instant};

use serde_json::Value;

use crate::lab::{Lab, MAX_WAIT, Process};

pub(super) fn write(lab: &Lab, file: &str, text: &str) {
    fs::write(lab.0.path().join(file), text).unwrap();
}

pub(super) fn job(name: &str, line: &str) -> String {
    format!("# coordinator: name={name}\n{line}\n")
}

pub(super) fn start(lab: &Lab, crontab: &str) -> Process {
    write(lab, "crontab", crontab);
    Process::start(lab.command("cron crontab --ttl 30s --drain-timeout 5m"))
}

/// Returns the output of `schedules --json`, or nothing while the store is unavailable.
pub(super) fn schedules(lab: &Lab, url: Option<&str>) -> Vec<Value> {
    let mut command = lab.command("schedules --json");
    command.envs(url.map(|url| ("COORDINATOR_URL", url)));
    serde_json::from_slice(&command.output().unwrap().stdout).unwrap_or_default()
}

/// Polls until `check` returns a value.
#[track_caller]
pub(crate) fn wait_for<T>(what: &str, mut check: impl FnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + 2 * MAX_WAIT;
    loop {
        if let Some(value) = check() {
            return value;
        }
        assert!(Instant::now() < deadline, "timed out waiting for {what}");
        std::thread::sleep(Duration::from_millis(200));
    }
}
