//! J7: which job replaces which.

use super::*;
use crate::cron::crontab::jobs_in;

fn load(previous: &Version, text: &str) -> Version {
    previous.reload(Path::new("crontab"), jobs_in(text))
}

fn restart(text: &str) -> Version {
    load(&Version::default(), text)
}

fn origins_of(version: &Version) -> Origins {
    let jobs = version.jobs.values();
    jobs.map(|job| (job.name.clone(), version.origin(job))).collect()
}

/// Returns the line of each new job that has a predecessor, and that job's line in `old`.
fn pairs(
    old: &Version,
    new: &Version,
    origins: &Origins,
    paused_line: usize,
) -> Vec<(usize, usize)> {
    let paused = old.jobs.values().filter(|it| it.lines[0] == paused_line);
    let paused = paused.map(|it| it.name.clone()).collect();
    let added = new.jobs.values().filter(|it| !origins.contains_key(&it.name));
    let found = new.predecessors(&added.collect::<Vec<_>>(), origins, &paused, &BTreeSet::new());
    let lines =
        (found.iter()).map(|(name, it)| (new.jobs[name].lines[0], old.jobs[&it.name].lines[0]));
    lines.collect::<BTreeSet<_>>().into_iter().collect()
}

#[test]
fn a_stale_member_waits_without_a_time_limit_only_if_the_replacement_was_certain() {
    let (old, new) = (restart("@daily a 1"), restart("@daily a 2"));
    let [job, successor] = [&old, &new].map(|it| it.jobs.values().next().unwrap());
    for is_certain in [false, true] {
        let mut origins = origins_of(&new);
        let replaced = Origin {
            retired: Some(jiff::Timestamp::UNIX_EPOCH),
            successor: Some((successor.name.clone(), new.id.clone())),
            is_certain,
            ..old.origin(job)
        };
        origins.insert(job.name.clone(), replaced);
        let found =
            &old.predecessors(&[job], &origins, &BTreeSet::new(), &BTreeSet::new())[&job.name];
        assert_eq!((&found.name, found.is_certain), (&successor.name, is_certain));
    }
}

#[test]
fn ordinary_edits_are_recognized_after_a_reload_and_after_a_restart() {
    for (before, after, expected) in [
        ("@daily ./a 1", "#\n@daily timeout 5m ./a 1", &[(2, 1)][..]),
        ("@daily a 1\n@daily z", "@hourly a 2\n@daily z", &[(1, 1)]),
        ("@daily a\n@daily z", "#\n@daily b\n@daily z", &[(2, 1)]),
        ("@daily a x 1\n@daily a y 1", "#\n@daily a x 2\n@daily a y 2", &[(2, 1), (3, 2)]),
        ("#coordinator:name=a\n@daily a", "#coordinator:name=b\n@daily a", &[(2, 2)]),
        ("#coordinator:name=a\n@daily a", "@daily a", &[(1, 2)]),
        ("#coordinator:name=a\n@daily a 1", "#coordinator:name=b\n@hourly a 2", &[]),
        (
            "#coordinator:name=a\n@daily a 1",
            "#coordinator:name=a\n#@daily a 1\n@hourly a 2",
            &[(3, 2)],
        ),
        ("@daily a", "@hourly b", &[]),
    ] {
        let old = restart(before);
        for new in [load(&old, after), restart(after)] {
            assert_eq!(pairs(&old, &new, &origins_of(&old), 0), expected, "{after}");
        }
    }
}

#[test]
fn a_reload_pairs_reordered_jobs_and_a_restart_errs_toward_the_paused_one() {
    let old = restart("@daily a users 1\n@daily a logs 1");
    let (origins, text) = (origins_of(&old), "@daily a new 2\n@daily a logs 2\n@daily a users 2");
    assert_eq!(pairs(&old, &load(&old, text), &origins, 1), [(2, 2), (3, 1)]);
    assert_eq!(pairs(&old, &restart(text), &origins, 1), [(1, 1), (2, 1), (3, 1)]);
}

#[test]
fn a_member_that_starts_during_the_switch_finds_the_predecessor() {
    let [old, new] = ["@daily a 1", "@daily a 2"].map(restart);
    let mut origins = origins_of(&old);
    let origin = origins.values_mut().next().unwrap();
    origin.retired = Some(jiff::Timestamp::UNIX_EPOCH);
    origin.successor = Some((new.jobs.keys().next().unwrap().clone(), new.id.clone()));
    assert_eq!(pairs(&old, &new, &origins, 0), [(1, 1)]);
}

#[test]
fn a_second_edit_waits_for_the_job_that_the_first_one_was_waiting_for() {
    let first = restart("@daily a 1");
    let third = load(&load(&first, "@daily a 2"), "@daily a 3");
    assert_eq!(pairs(&first, &third, &origins_of(&first), 0), [(1, 1)]);
}

#[test]
fn jobs_that_shared_a_file_do_not_replace_each_other() {
    let first = restart("@daily a 1");
    let third = load(&load(&first, "@daily a 1\n@daily a 2"), "@daily a 2");
    assert_eq!(pairs(&first, &third, &origins_of(&first), 0), []);
}

#[test]
fn a_job_that_left_in_an_earlier_edit_is_only_replaced_while_a_member_has_it() {
    let [first, second] = ["@daily sync acme", "@hourly other"].map(restart);
    let mut origins = [&first, &second].into_iter().flat_map(origins_of).collect();
    second.mark_left(&mut origins, &BTreeMap::new(), &BTreeSet::new());
    let text = "@hourly other\n@daily sync gamma";
    for third in [load(&second, text), restart(text)] {
        assert_eq!(pairs(&first, &third, &origins, 1), []);
        let gamma = third.jobs.values().find(|it| it.lines == [2]).unwrap();
        let in_use = [first.id.clone()].into();
        let found = third.predecessors(&[gamma], &origins, &BTreeSet::new(), &in_use);
        assert_eq!(found.len(), 1);
    }
}

#[test]
fn a_crontab_at_another_path_does_not_delete_jobs_although_it_shares_one() {
    let origins = origins_of(&restart("@daily shared\n@daily backup"));
    let web = Version::default().reload(Path::new("web"), jobs_in("@daily shared"));
    assert!(web.deleted(&origins).is_empty());
    assert_eq!(restart("@daily shared").deleted(&origins).len(), 1);
}

#[test]
fn a_thousand_jobs_that_are_edited_together_keep_their_order() {
    let text =
        |days| (1..=1_000).map(|it| format!("@daily a {it} {days}")).collect::<Vec<_>>().join("\n");
    let old = restart(&text(30));
    let expected: Vec<_> = (1..=1_000).map(|line| (line, line)).collect();
    for new in [load(&old, &text(60)), restart(&text(60))] {
        assert_eq!(pairs(&old, &new, &origins_of(&old), 0), expected);
    }
}
