//! J7: which job replaces which.

use super::*;
use crate::cron::crontab::jobs_in;

/// Parses jobs such as `name @daily command`, which are separated by semicolons.
fn jobs(list: &str) -> Vec<Job> {
    let lines = list.split("; ").map(|job| job.replacen(' ', "\n", 1));
    jobs_in(&lines.map(|job| format!("# coordinator: name={job}")).collect::<Vec<_>>().join("\n"))
}

fn load(previous: &Version, list: &str) -> Version {
    previous.reload(Path::new("crontab"), jobs(list))
}

fn restart(list: &str) -> Version {
    load(&Version::default(), list)
}

fn restart_elsewhere(list: &str) -> Version {
    Version::default().reload(Path::new("other"), jobs(list))
}

fn origins_of(version: &Version) -> Origins {
    let jobs = version.jobs.values();
    jobs.map(|job| (job.name.clone(), version.origin(job))).collect()
}

/// Lists the renames as `old>new`.
fn renames(new: &Version, origins: &Origins) -> String {
    let is_new = |job: &&Job| Status::of(&job.name, origins) != Status::Active;
    let added: Vec<_> = new.jobs.values().filter(is_new).collect();
    let found = new.predecessors(&added, origins);
    found.iter().map(|(name, old)| format!("{}>{name}", old.name)).collect::<Vec<_>>().join(" ")
}

#[test]
fn only_a_job_with_the_same_command_is_a_predecessor() {
    for (before, after, expected) in [
        ("a @daily x 1", "b @hourly x  1 # note", "a>b"),
        ("a @daily x; b @daily y", "c @daily y; d @daily x", "b>c a>d"),
        ("b @daily x; a @hourly x", "c @daily x; d @hourly x", "b>c a>d"),
        ("a @daily x; a @hourly x", "b @daily x; c @hourly x", "a>b a>c"),
        ("a @daily x", "a @daily x; b @daily x", ""),
        ("a @daily x 1", "b @daily x 2", ""),
        ("a @daily x 1; z @daily z", "b @daily timeout 5m x 1; z @daily z", ""),
        ("sync.sh-ffe900b3 @daily ./sync.sh", "b @daily ./sync.sh --all", ""),
    ] {
        let old = restart(before);
        for new in [load(&old, after), restart(after)] {
            assert_eq!(renames(&new, &origins_of(&old)), expected, "{after}");
        }
    }
}

#[test]
fn a_job_in_an_unrelated_crontab_is_only_replaced_if_it_is_named_after_its_command() {
    for (before, after, expected) in [
        ("a @daily x", "b @daily x", ""),
        ("a @daily x; z @daily z", "b @daily x; z @daily z", "a>b"),
        ("sync.sh-ffe900b3 @daily ./sync.sh", "b @daily ./sync.sh", "sync.sh-ffe900b3>b"),
    ] {
        let origins = origins_of(&restart(before));
        assert_eq!(renames(&restart_elsewhere(after), &origins), expected, "{after}");
    }
}

#[test]
fn members_that_start_during_or_after_the_switch_follow_the_stored_link() {
    // Version 0.1.7 also linked jobs with different commands.
    let [old, new] = ["a @daily x 1", "b @daily x 2"].map(restart);
    let mut origins = origins_of(&old);
    let origin = origins.get_mut("a").unwrap();
    origin.retired = Some(jiff::Timestamp::UNIX_EPOCH);
    origin.successor = Some(("b".into(), new.id.clone()));
    assert_eq!(renames(&new, &origins), "a>b");
    origins.extend(origins_of(&new));
    assert_eq!(renames(&old, &origins), "b>a");
}

#[test]
fn a_second_rename_waits_for_the_job_that_the_first_one_was_waiting_for() {
    let first = restart("a @daily x");
    let third = load(&load(&first, "b @daily x"), "c @daily x");
    assert_eq!(renames(&third, &origins_of(&first)), "a>c");
}

#[test]
fn jobs_that_shared_a_file_do_not_replace_each_other() {
    let first = restart("a @daily x");
    let third = load(&load(&first, "a @daily x; b @daily x"), "b @daily x");
    assert_eq!(renames(&third, &origins_of(&first)), "");
}

#[test]
fn a_crontab_at_another_path_does_not_delete_jobs_although_it_shares_one() {
    let mut origins = origins_of(&restart("shared @daily x; backup @daily y"));
    assert!(restart_elsewhere("shared @daily x").deleted(&origins).is_empty());
    assert_eq!(restart("shared @daily x").deleted(&origins), ["backup"].into());
    origins.get_mut("backup").unwrap().path.insert(0, LEFT);
    assert_eq!(restart("shared @daily x").deleted(&origins), ["backup"].into());
}
