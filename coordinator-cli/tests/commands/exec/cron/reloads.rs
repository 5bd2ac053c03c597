//! Reloading, shutting down, and running different versions of a file side by side.

use std::collections::BTreeSet;

use nix::sys::signal::Signal::{SIGHUP, SIGINT, SIGTERM};

use super::fixture::{job, schedules, start, wait_for, write};
use crate::lab::{Lab, Process};

/// A job that runs until the file `go` exists.
const SLOW: &str = "# coordinator: name=old\n@every 1s echo $COORDINATOR_SCHEDULE began; \
    until [ -e go ]; do sleep 0.1; done; echo $COORDINATOR_SCHEDULE ended";
const TICK: &str = "# coordinator: name=tick\n@every 1s echo tick\n";

fn reload(lab: &Lab, member: &Process, crontab: &str) {
    write(lab, "crontab", crontab);
    member.child.signal(SIGHUP);
}

#[test]
fn an_invalid_file_keeps_the_old_jobs() {
    let lab = Lab::new();
    let mut member = start(&lab, TICK);
    member.after("tick");
    reload(&lab, &member, &(job("tick", "@every 1s echo tock") + "oops"));
    member.after("crontab:3: error");
    member.after("reload failed");
    member.after("tick");
    member.after("tick");
    assert!(!member.seen.contains("tock"));
}

#[test]
fn an_empty_file_only_deletes_the_jobs_if_it_has_a_comment() {
    let lab = Lab::new();
    let mut member = start(&lab, TICK);
    member.after("tick");
    reload(&lab, &member, "");
    member.after("leave a comment in it");
    member.after("tick");
    member.after("tick");
    reload(&lab, &member, "# No jobs.");
    member.after("1 deleted");
}

#[test]
fn a_running_job_survives_being_moved_and_deleted() {
    let lab = Lab::new();
    let mut member = start(&lab, SLOW);
    member.after("old began");
    reload(&lab, &member, &format!("{TICK}{SLOW}"));
    assert_eq!(member.after("reloaded `crontab`:"), "1 added, 0 changed, 0 deleted");
    reload(&lab, &member, TICK);
    member.after("1 deleted");
    member.after("tick");
    write(&lab, "go", "");
    member.after("old ended");
    member.until_printed("`coordinator schedule remove old`");
    for _ in 0..3 {
        member.after("tick");
    }
    assert_eq!(member.seen.matches("old began").count(), 1);
}

#[test]
fn all_retired_jobs_can_be_removed_at_once() {
    let echo = |name| job(name, &format!("@every 1s echo {name} ran"));
    let (lab, names) = (Lab::new(), ["kept", "first", "second"]);
    let mut member = start(&lab, &names.map(echo).concat());
    for name in names {
        member.until_printed(&format!("{name} ran"));
    }
    reload(&lab, &member, &echo("kept"));
    wait_for("two retired jobs", || {
        let all = schedules(&lab, None);
        all.into_iter().filter(|it| it["status"] == "retired").nth(1)
    });
    let removed = lab.expect("schedule remove --retired", 0, "");
    assert_eq!(removed.matches("removed `").count(), 2, "{removed}");
    assert!(!lab.expect("schedules", 0, "kept").contains("retired"));
}

#[test]
fn an_edited_or_renamed_job_waits_for_its_previous_run() {
    for edited in [job("old", "@every 1s echo new began"), SLOW.replace("name=old", "name=new")] {
        let lab = Lab::new();
        let mut member = start(&lab, &format!("{TICK}{SLOW}"));
        member.after("old began");
        reload(&lab, &member, &format!("{TICK}{edited}"));
        member.after("reloaded");
        for _ in 0..3 {
            member.after("tick");
        }
        write(&lab, "go", "");
        member.after("old ended");
        assert!(!member.seen.contains("new began"), "{}", member.seen);
        member.after("new began");
    }
}

#[test]
fn a_renamed_job_stays_paused_until_it_is_resumed() {
    for restarts in [false, true] {
        let lab = Lab::new();
        let crontab =
            |days| job(&format!("purge-{days}"), "@every 1s echo ran $COORDINATOR_SCHEDULE") + TICK;
        let deploy = |member: &mut Process, days| {
            if restarts {
                member.child.signal(SIGTERM);
                member.end();
                *member = start(&lab, &crontab(days));
            } else {
                reload(&lab, member, &crontab(days));
            }
        };
        let mut member = start(&lab, &crontab(30));
        member.after("ran purge-30");
        lab.expect("schedule pause purge-30", 0, "");

        deploy(&mut member, 60);
        wait_for("the new job", || {
            schedules(&lab, None).into_iter().find(|it| it["name"] == "purge-60")
        });
        for _ in 0..3 {
            member.after("tick");
        }
        assert!(!member.seen.contains("ran purge-60"), "{}", member.seen);
        member.until_printed("schedule resume purge-60");
        lab.expect("schedule resume purge-60", 0, "");
        member.after("ran purge-60");

        // The first version is still listed as paused.
        deploy(&mut member, 90);
        member.after("ran purge-90");
    }
}

#[test]
fn shutdown_lets_running_jobs_finish() {
    let lab = Lab::new();
    let mut member = start(&lab, SLOW);
    member.after("old began");
    member.child.signal(SIGINT);
    member.after("shutting down");
    write(&lab, "go", "");
    member.after("old ended");
    member.end();
}

#[test]
fn adding_a_line_for_the_same_command_during_a_deploy_repeats_no_run() {
    let lab = Lab::new();
    let line = |time| job("job", &format!("{time} echo ran $COORDINATOR_DUE"));
    let mut old = start(&lab, &line("@every 1s"));
    old.after("ran 2");
    let crontab = line("@daily") + &line("@every 1s") + TICK;
    let mut new = start(&lab, &crontab);
    for _ in 0..3 {
        new.after("tick");
    }
    old.child.signal(SIGTERM);
    old.end();
    new.after("ran 2");
    let lines = old.seen.lines().chain(new.seen.lines());
    let mut seen = BTreeSet::new();
    for line in lines.filter(|line| line.starts_with("ran ")) {
        assert!(seen.insert(line), "{line} twice");
    }
}
