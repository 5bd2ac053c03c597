//! Reloading, shutting down, and running different versions of a file side by side.

use std::collections::BTreeSet;

use nix::sys::signal::Signal::{SIGHUP, SIGINT, SIGTERM};

use super::fixture::{schedules, start, wait_for, write};
use crate::lab::{Lab, Process};

/// A job that runs until the file `go` exists.
const SLOW: &str = "@every 1s echo old began; until [ -e go ]; do sleep 0.1; done; echo old ended";

fn reload(lab: &Lab, member: &Process, crontab: &str) {
    write(lab, "crontab", crontab);
    member.child.signal(SIGHUP);
}

#[test]
fn an_invalid_file_keeps_the_old_jobs() {
    let lab = Lab::new();
    let mut member = start(&lab, "@every 1s echo tick");
    member.after("tick");
    reload(&lab, &member, "@every 1s echo tock\noops");
    member.after("crontab:2: error");
    member.after("reload failed");
    member.after("tick");
    member.after("tick");
    assert!(!member.seen.contains("tock"));
}

#[test]
fn an_empty_file_only_deletes_the_jobs_if_it_has_a_comment() {
    let lab = Lab::new();
    let mut member = start(&lab, "@every 1s echo tick");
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
    reload(&lab, &member, &format!("@every 1s echo tick\n{SLOW}"));
    assert_eq!(member.after("reloaded `crontab`:"), "1 added, 0 changed, 0 deleted");
    reload(&lab, &member, "@every 1s echo tick");
    member.after("1 deleted");
    member.after("tick");
    write(&lab, "go", "");
    member.after("old ended");
    member.until_printed("`coordinator schedule remove echo-");
    for _ in 0..3 {
        member.after("tick");
    }
    assert_eq!(member.seen.matches("old began").count(), 1);
}

#[test]
fn all_retired_jobs_can_be_removed_at_once() {
    let job = |name| format!("# coordinator: name={name}\n@every 1s echo {name} ran\n");
    let (lab, names) = (Lab::new(), ["kept", "first", "second"]);
    let mut member = start(&lab, &names.map(job).concat());
    for name in names {
        member.until_printed(&format!("{name} ran"));
    }
    reload(&lab, &member, &job("kept"));
    wait_for("two retired jobs", || {
        let all = schedules(&lab, None);
        all.into_iter().filter(|it| it["status"] == "retired").nth(1)
    });
    let removed = lab.expect("schedule remove --retired", 0, "");
    assert_eq!(removed.matches("removed `").count(), 2, "{removed}");
    assert!(!lab.expect("schedules", 0, "kept").contains("retired"));
}

#[test]
fn an_edited_job_waits_for_its_previous_run() {
    // Without a name, editing the command also renames the job.
    for annotation in ["# coordinator: name=job", ""] {
        let lab = Lab::new();
        let header = format!("@every 1s echo tick\n{annotation}");
        let mut member = start(&lab, &format!("{header}\n{SLOW}"));
        member.after("old began");
        reload(&lab, &member, &format!("{header}\n@every 1s echo new began"));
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
fn an_edited_job_stays_paused_until_it_is_resumed() {
    for restarts in [false, true] {
        let lab = Lab::new();
        let crontab = |days| {
            format!("# coordinator: name=tick\n@every 1s echo tick\n@every 1s echo purge {days}")
        };
        let deploy = |member: &mut Process, days| {
            if restarts {
                member.child.signal(SIGTERM);
                member.end();
                *member = start(&lab, &crontab(days));
            } else {
                reload(&lab, member, &crontab(days));
            }
        };
        let unnamed_job_except = |known: &str| {
            wait_for("the job", || {
                let listed = schedules(&lab, None);
                let mut names = listed.iter().filter_map(|it| it["name"].as_str());
                let found = names.find(|name| !["tick", known].contains(name));
                found.map(str::to_owned)
            })
        };
        let mut member = start(&lab, &crontab(30));
        member.after("purge 30");
        let first = unnamed_job_except("");
        lab.expect(&format!("schedule pause {first}"), 0, "");

        deploy(&mut member, 60);
        let second = unnamed_job_except(&first);
        for _ in 0..3 {
            member.after("tick");
        }
        assert!(!member.seen.contains("purge 60"), "{}", member.seen);
        member.until_printed(&format!("schedule resume {second}"));
        lab.expect(&format!("schedule resume {second}"), 0, "");
        member.after("purge 60");

        // The first version is still listed as paused.
        deploy(&mut member, 90);
        member.after("purge 90");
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
    let command = "echo ran $COORDINATOR_DUE";
    let mut old = start(&lab, &format!("@every 1s {command}"));
    old.after("ran 2");
    let crontab = format!("@daily {command}\n@every 1s {command}\n@every 1s echo tick");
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
