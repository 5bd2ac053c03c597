//! Deploys that restart the member, which then only has the store to compare its file with.

use nix::sys::signal::Signal::SIGTERM;
use serde_json::Value;

use super::fixture::{schedules, wait_for, write};
use crate::lab::{Lab, Process};

const KEEP: &str = "@hourly true keep";

/// Runs a member with `job` and `others` until `job` is listed, and returns its listing.
fn deploy(lab: &Lab, path: &str, job: &str, others: &str) -> Value {
    write(lab, path, &format!("# coordinator: description=\"{job}\"\n{job}\n{others}"));
    let mut member = Process::start(lab.command(&format!("cron {path} --ttl 30s")));
    let is_recorded = |it: &Value| it["description"] == job && it["crontab_line"] == 2;
    let listed = wait_for(job, || schedules(lab, None).into_iter().find(is_recorded));
    member.child.signal(SIGTERM);
    member.end();
    listed
}

fn pause(lab: &Lab, job: &Value) {
    let command = format!("schedule pause {}", job["name"].as_str().unwrap());
    lab.expect(&command, 0, "paused");
}

/// J7.
#[test]
fn a_job_that_left_without_being_retired_does_not_pause_a_later_one() {
    for (paths, others) in [(["a", "a", "a"], ""), (["a", "b", "c"], KEEP)] {
        let lab = Lab::new();
        pause(&lab, &deploy(&lab, paths[0], "@daily echo acme", others));
        deploy(&lab, paths[1], "@weekly test unrelated", others);
        let later = deploy(&lab, paths[2], "@daily echo gamma", others);
        assert_eq!(later["paused"], false, "{paths:?}");
    }
}

/// J7.
#[test]
fn an_edited_job_stays_paused_when_the_same_edit_restores_another_job() {
    let lab = Lab::new();
    deploy(&lab, "a", "@daily echo 1", KEEP);
    pause(&lab, &deploy(&lab, "a", "@daily echo 2", ""));
    assert_eq!(deploy(&lab, "a", "@daily echo 3", KEEP)["paused"], true);
}
