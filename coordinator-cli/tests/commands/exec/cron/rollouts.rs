//! J7: edits that reach the members one at a time.

use std::collections::BTreeSet;
use std::fs;

use jiff::Timestamp;
use nix::sys::signal::Signal::{SIGCONT, SIGHUP, SIGTERM};

use super::fixture::{job, schedules, wait_for, write};
use crate::lab::{Lab, Process};
use crate::postgres::start_postgres;

const TICK: &str = "# coordinator: name=tick\n@every 1s true\n";

/// Returns the same command under a name that depends on `days`.
fn purge(days: u32) -> String {
    job(&format!("purge-{days}"), "@every 1s echo $COORDINATOR_DUE $COORDINATOR_SCHEDULE >> runs")
}

fn start(lab: &Lab, file: &str, crontab: &str) -> Process {
    write(lab, file, crontab);
    let mut member = Process::start(lab.command(&format!("cron {file} --ttl 30s")));
    member.after("loaded");
    member
}

fn reload(lab: &Lab, member: &mut Process, file: &str, crontab: &str) {
    write(lab, file, crontab);
    member.child.signal(SIGHUP);
    member.after("reloaded");
}

fn stop(member: &mut Process) {
    member.child.signal(SIGTERM);
    member.end();
}

fn runs(lab: &Lab) -> Vec<(Timestamp, u32)> {
    let text = fs::read_to_string(lab.0.path().join("runs")).unwrap_or_default();
    let lines =
        text.split_inclusive('\n').filter_map(|it| it.strip_suffix('\n')?.split_once(" purge-"));
    lines.map(|(due, days)| (due.parse().unwrap(), days.parse().unwrap())).collect()
}

/// Waits for three more runs of one version, and returns the versions that ran since the first.
fn await_runs(lab: &Lab, days: u32) -> BTreeSet<u32> {
    let since = Timestamp::now();
    wait_for(&format!("runs of version {days}"), || {
        let runs = runs(lab).into_iter().skip_while(|it| it.0 <= since || it.1 != days);
        let versions: Vec<_> = runs.map(|it| it.1).collect();
        let count = versions.iter().filter(|it| **it == days).count();
        (count >= 3).then(|| versions.into_iter().collect())
    })
}

#[track_caller]
fn assert_no_repeats(lab: &Lab) {
    let runs = runs(lab);
    assert!(runs.is_sorted_by(|a, b| a.0 < b.0), "{runs:?}");
}

fn statuses(lab: &Lab) -> Vec<String> {
    let all = schedules(lab, None);
    all.iter().map(|it| it["status"].as_str().unwrap().to_owned()).collect()
}

fn await_retired(lab: &Lab, count: usize) {
    wait_for(&format!("{count} retired jobs"), || {
        (statuses(lab).iter().filter(|it| *it == "retired").count() == count).then_some(())
    });
}

/// J7.
#[test]
fn one_version_runs_at_a_time_while_members_reload_and_roll_back() {
    let lab = Lab::new();
    let mut members = ["a", "b"].map(|file| (file, start(&lab, file, &purge(30))));
    await_runs(&lab, 30);
    for (old, new) in [(30, 60), (60, 30)] {
        for ((file, member), expected) in members.iter_mut().zip([old, new]) {
            reload(&lab, member, file, &purge(new));
            assert_eq!(await_runs(&lab, expected), [expected].into());
        }
        await_retired(&lab, 1);
    }
    assert_no_repeats(&lab);
    members[0].1.until_printed("replaces `purge-30`, and starts once");
}

/// J7.
#[test]
fn one_version_runs_at_a_time_while_members_are_replaced() {
    // Two files are related if they have the same path or share a job.
    for (file, shared) in [("a", ""), ("b", TICK)] {
        let (old, new) = (purge(30) + shared, purge(60) + shared);
        let lab = Lab::new();
        let mut first = start(&lab, "a", &old);
        await_runs(&lab, 30);
        let _second = start(&lab, file, &new);
        assert_eq!(await_runs(&lab, 30), [30].into());
        assert_no_repeats(&lab);
        stop(&mut first);
        await_runs(&lab, 60);

        // A machine that missed the deploy comes back.
        let mut stale = start(&lab, "a", &old);
        assert_eq!(await_runs(&lab, 60), [60].into());
        assert_no_repeats(&lab);
        // It could also have an unrelated crontab, so its job must not stop quietly.
        await_retired(&lab, 0);
        wait_for("the report", || {
            lab.expect("status --json", 0, "").contains("was replaced by").then_some(())
        });
        stop(&mut stale);
        await_retired(&lab, 1);
    }
}

/// J7.
#[test]
fn two_edits_that_wait_for_the_same_job_do_not_both_start() {
    let lab = Lab::new();
    let mut first = start(&lab, "crontab", &purge(30));
    await_runs(&lab, 30);
    let mut members = [60, 90].map(|days| start(&lab, "crontab", &purge(days)));
    for member in &mut members {
        member.after("and starts once");
    }
    stop(&mut first);
    let winner = wait_for("a new version", || runs(&lab).pop().filter(|it| it.1 != 30)).1;
    assert_eq!(await_runs(&lab, winner), [winner].into());
    stop(&mut members[usize::from(winner == 90)]);
    await_runs(&lab, 150 - winner);
    assert_no_repeats(&lab);
}

/// J7. A suspended member could keep an SQLite file locked.
#[test]
fn a_member_that_was_cut_off_during_a_rollout_does_not_run_the_old_version_again() {
    let Some(server) = start_postgres(&[]) else {
        return;
    };
    let lab = Lab::new();
    let start = |days| {
        write(&lab, "crontab", &purge(days));
        let mut command = lab.command("cron crontab --ttl 2s");
        command.env("COORDINATOR_URL", server.url());
        Process::start(command)
    };
    let mut old = start(30);
    await_runs(&lab, 30);
    let mut new = start(60);
    new.after("and starts once");
    old.child.suspend();
    await_runs(&lab, 60);
    let mut remove = lab.command("schedule remove purge-30");
    assert!(remove.env("COORDINATOR_URL", server.url()).output().unwrap().status.success());
    old.child.signal(SIGCONT);
    assert_eq!(await_runs(&lab, 60), [60].into());
    old.after("was replaced by");
    // Reloading the stale file isn't a rollback.
    reload(&lab, &mut old, "crontab", &purge(30));

    // The old version is all that is left, so it must not stay stopped.
    stop(&mut new);
    await_runs(&lab, 30);
    // It gives way again, also if the restart is quick.
    for _ in 0..2 {
        new = start(60);
        assert_eq!(await_runs(&lab, 60), [60].into());
        stop(&mut new);
    }
    assert_no_repeats(&lab);
}

/// J7.
#[test]
fn a_job_that_is_split_in_two_is_replaced_by_both_at_once() {
    let lab = Lab::new();
    let mut members = ["a", "b"].map(|file| start(&lab, file, &purge(30)));
    await_runs(&lab, 30);
    let split = purge(60) + &purge(90);
    reload(&lab, &mut members[0], "a", &split);
    assert_eq!(await_runs(&lab, 30), [30].into());
    reload(&lab, &mut members[1], "b", &split);
    await_runs(&lab, 90);
    assert_eq!(await_runs(&lab, 60), [60, 90].into());
    await_retired(&lab, 1);
}

#[test]
fn a_job_that_only_resembles_a_deleted_one_neither_waits_for_it_nor_inherits_its_pause() {
    let lab = Lab::new();
    let mut members = ["a", "b"].map(|file| start(&lab, file, &purge(30)));
    await_runs(&lab, 30);
    lab.expect("schedule pause purge-30", 0, "");
    let similar = purge(60).replace(">> runs", ">> ./runs");
    reload(&lab, &mut members[0], "a", &similar);
    await_runs(&lab, 60);
    reload(&lab, &mut members[1], "b", &similar);
    await_retired(&lab, 1);
    await_runs(&lab, 60);
}

#[test]
fn restoring_a_replaced_job_next_to_its_successor_runs_both() {
    let lab = Lab::new();
    let mut member = start(&lab, "a", &purge(30));
    await_runs(&lab, 30);
    reload(&lab, &mut member, "a", &purge(60));
    await_runs(&lab, 60);
    reload(&lab, &mut member, "a", &(purge(30) + &purge(60)));
    assert_eq!(await_runs(&lab, 30), [30, 60].into());
}

#[test]
fn restarting_with_only_a_comment_retires_the_jobs_but_an_empty_file_does_not() {
    let lab = Lab::new();
    let mut member = start(&lab, "a", &purge(30));
    await_runs(&lab, 30);
    stop(&mut member);
    let mut member = start(&lab, "a", "");
    let _unrelated = start(&lab, "b", &purge(60));
    await_runs(&lab, 60);
    assert!(!statuses(&lab).contains(&"retired".into()));
    stop(&mut member);
    let _member = start(&lab, "a", "# no jobs");
    await_retired(&lab, 1);
}

#[test]
fn a_pause_during_a_rollout_applies_to_the_new_version() {
    let lab = Lab::new();
    let mut old = start(&lab, "crontab", &purge(30));
    await_runs(&lab, 30);
    let mut new = start(&lab, "crontab", &purge(60));
    new.after("and starts once");
    lab.expect("schedule pause purge-30", 0, "");
    stop(&mut old);
    new.after("starts paused");
    wait_for("the new job", || statuses(&lab).contains(&"paused".into()).then_some(()));
    assert!(runs(&lab).iter().all(|it| it.1 == 30));
}

#[test]
fn a_pause_survives_a_rename_but_not_a_later_resume() {
    let (lab, old, new) = (Lab::new(), purge(30), purge(60));
    let mut member = start(&lab, "a", &old);
    await_runs(&lab, 30);
    lab.expect("schedule pause purge-30", 0, "");
    reload(&lab, &mut member, "a", &new);
    member.after("run `coordinator schedule resume purge-60`");
    wait_for("the new job", || (statuses(&lab).len() == 2).then_some(()));
    lab.expect("schedule resume purge-60", 0, "");
    await_runs(&lab, 60);

    reload(&lab, &mut member, "a", &old);
    member.after("is back, and is still paused");
    reload(&lab, &mut member, "a", &new);
    assert_eq!(await_runs(&lab, 60), [60].into());
}

#[test]
fn a_deleted_job_does_not_pass_its_pause_to_jobs_that_are_added_later() {
    let lab = Lab::new();
    let mut member = start(&lab, "a", &purge(10));
    await_runs(&lab, 10);
    reload(&lab, &mut member, "a", &purge(30));
    await_runs(&lab, 30);
    for job in schedules(&lab, None).iter().filter(|it| it["status"] != "retired") {
        lab.expect(&format!("schedule pause {}", job["name"].as_str().unwrap()), 0, "");
    }
    reload(&lab, &mut member, "a", "# no jobs");
    await_retired(&lab, 2);
    let mut crontab = String::new();
    for days in [60, 90, 10] {
        crontab += &purge(days);
        reload(&lab, &mut member, "a", &crontab);
        await_runs(&lab, days);
    }
}

#[test]
fn jobs_with_one_command_in_unrelated_crontabs_both_run_and_are_never_retired() {
    let lab = Lab::new();
    let mut first = start(&lab, "a", &purge(30));
    await_runs(&lab, 30);
    let _second = start(&lab, "b", &purge(60));
    assert_eq!(await_runs(&lab, 60), [30, 60].into());
    stop(&mut first);
    await_runs(&lab, 60);
    assert!(!statuses(&lab).contains(&"retired".into()));
}

#[test]
fn a_deleted_job_is_retired_once_no_member_has_it_and_can_be_restored() {
    for restarts in [false, true] {
        let (lab, both) = (Lab::new(), purge(30) + TICK);
        let mut members = ["a"; 2].map(|file| (file, start(&lab, file, &both)));
        for (file, member) in &mut members {
            await_runs(&lab, 30);
            assert!(!statuses(&lab).contains(&"retired".into()));
            if restarts {
                stop(member);
                *member = start(&lab, file, TICK);
            } else {
                reload(&lab, member, file, TICK);
            }
        }
        await_retired(&lab, 1);
        reload(&lab, &mut members[0].1, "a", &both);
        await_runs(&lab, 30);
        await_retired(&lab, 0);
    }
}
