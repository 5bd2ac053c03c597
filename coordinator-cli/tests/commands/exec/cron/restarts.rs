//! Deploys that restart the member, which then only has the store to compare its file with.

use nix::sys::signal::Signal::SIGTERM;
use serde_json::Value;

use super::fixture::{job, schedules, start, wait_for};
use crate::lab::Lab;

const KEEP: &str = "# coordinator: name=keep\n@hourly true keep";

/// Runs a member with a job and `others` until the job is listed, and returns its listing.
fn deploy(lab: &Lab, name: &str, others: &str) -> Value {
    let mut member = start(lab, &(job(name, "@daily echo report") + others));
    let is_recorded = |it: &Value| it["name"] == name && it["crontab_line"] == 2;
    let listed = wait_for(name, || schedules(lab, None).into_iter().find(is_recorded));
    member.child.signal(SIGTERM);
    member.end();
    listed
}

/// J7.
#[test]
fn a_renamed_job_stays_paused_when_the_same_edit_restores_another_job() {
    let lab = Lab::new();
    deploy(&lab, "first", KEEP);
    deploy(&lab, "second", "");
    lab.expect("schedule pause second", 0, "paused");
    assert_eq!(deploy(&lab, "third", KEEP)["paused"], true);
}
