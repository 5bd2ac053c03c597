//! Tests for `schedules` and `schedule`.

use std::time::Duration;

use coordinator_core::__private::SCHEDULE_REQUESTS;
use coordinator_core::FencingToken;
use coordinator_node::RunOutcome;
use coordinator_servers::{Redis, RedisProgram};

use crate::inspect::fixture::{Fleet, found, line_with, with_timeout};
use crate::inspect::scene::{RARELY, Scene};

#[tokio::test]
async fn tables_show_each_status_and_escape_user_text() {
    let scene = Scene::with_every_status().await;
    for (line, part) in [
        ("schedules", "failed: <img src=x>"),
        ("schedules backup", "backup healthy "),
        ("schedules export", "export running "),
        ("schedules mail", "mail paused "),
        ("schedules stale", "stale overdue "),
        ("schedule history backup", " UTC 1 (manual) a "),
        ("schedule history mail", "`mail` has not run yet"),
        ("schedule history export --json", r#""duration":null,"outcome":"running""#),
    ] {
        let text = scene.fleet.assert_output(line, 0, part).await;
        assert!(!text.contains(['\x1b', '\u{9b}', '\t']), "{text:?}");
    }
}

#[tokio::test]
async fn a_schedule_can_be_paused_resumed_reset_and_removed() {
    let scene = Scene::new().await;
    scene.add_gated("backup").await;
    scene.add_overdue("stale").await;
    for (line, code, part) in [
        ("schedule resume backup", 0, "is not paused"),
        ("schedule pause backup", 0, "paused `backup`"),
        ("schedule pause backup", 0, "already paused"),
        ("schedule reset backup", 0, "still paused"),
        ("schedule resume backup", 0, "the next run is due at"),
        ("schedule remove backup", 1, "backup"),
        ("schedule reset stale", 0, "-02-29 00:00:00 UTC"),
        ("schedules stale", 0, "stale new "),
        ("schedule run stale", 0, "when a member is available"),
        ("schedule remove stale", 0, "removed `stale`"),
        ("schedule run stale", 1, "choose from: backup\n"),
    ] {
        scene.fleet.assert_output(line, code, part).await;
    }
}

#[tokio::test]
async fn a_missed_run_explains_a_failing_status() {
    let scene = Scene::new().await;
    scene.add_overdue("late").await;
    let late = scene.node.schedule("late", RARELY).skip_after(Duration::from_secs(1));
    tokio::spawn(late.run(|_| async { Ok(()) }));
    scene.until("late", |it| it.last_outcome.is_some()).await;
    for line in ["schedules", "schedule history late"] {
        scene.fleet.assert_output(line, 0, " skipped: ").await;
    }
}

#[tokio::test]
async fn a_requested_run_queues_behind_the_current_one() {
    let scene = Scene::new().await;
    let (fleet, permits) = (&scene.fleet, scene.add_gated("backup").await);
    scene.run_until("backup", RunOutcome::Running).await;
    let mut waiter = fleet.command("schedule run backup --wait").spawn().unwrap();
    line_with(waiter.stderr.as_mut(), "when the current run ends").await;
    // These requests merge with the waiter's.
    fleet.assert_output("schedule run backup", 0, "queued").await;
    fleet.assert_output("schedule run backup --wait --timeout 10ms", 75, "not canceled").await;

    permits.add_permits(1);
    line_with(waiter.stderr.as_mut(), "`backup` started on a").await;
    permits.add_permits(1);
    line_with(waiter.stdout.as_mut(), "`backup` succeeded on a").await;
    assert!(with_timeout(waiter.wait()).await.unwrap().success());
    fleet.until("schedule history backup", |runs| runs.len() == 2).await;
}

#[tokio::test]
async fn waiting_reports_the_outcome_of_the_last_retry() {
    let scene = Scene::new().await;
    let check = async |name: &str, failures: u32, code, part| {
        let schedule = scene.node.schedule(name, RARELY).retries(1);
        let schedule = schedule.retry_delay(Duration::from_secs(1));
        tokio::spawn(schedule.run(move |run| async move {
            if run.attempt <= failures {
                return Err("disk full".into());
            }
            Ok(())
        }));
        scene.until(name, |_| true).await;
        let line = format!("schedule run {name} --wait --timeout 1d");
        scene.fleet.assert_output(&line, code, part).await;
    };
    tokio::join!(
        check("flaky", 1, 0, "succeeded on a (attempt 2)"),
        check("broken", 2, 1, "failed on a (attempt 2)"),
    );
}

#[tokio::test]
async fn the_outcome_is_unknown_if_the_schedule_disappears_while_waiting() {
    let scene = Scene::new().await;
    scene.add_overdue("stale").await;
    let fleet = &scene.fleet;
    let waiter = fleet.command("schedule run stale --wait").spawn();
    let mut waiter = waiter.unwrap();
    line_with(waiter.stderr.as_mut(), "queued").await;
    fleet.assert_output("schedule remove stale", 0, "").await;
    line_with(waiter.stderr.as_mut(), "is unknown").await;
    assert_eq!(with_timeout(waiter.wait()).await.unwrap().code(), Some(1));
}

#[tokio::test]
async fn last_outcome_keeps_its_released_values() {
    let scene = Scene::new().await;
    let slow = scene.node.schedule("slow", RARELY).timeout(Duration::from_secs(1));
    tokio::spawn(slow.run(|_| std::future::pending()));
    tokio::spawn(scene.node.schedule("stopped", RARELY).run(|run| async move {
        run.mark_interrupted();
        Ok(())
    }));
    let check = async |name: &str, released: &str, detailed: &str| {
        scene.until(name, |_| true).await;
        let (fleet, line) = (&scene.fleet, format!("schedule run {name} --wait"));
        let outcome = detailed.replace('_', " ");
        let text = fleet.assert_output(&line, 1, &outcome).await;
        assert_eq!(text.matches(&outcome).count(), 1, "{text}");
        fleet
            .until(&format!("schedules {name}"), |all| {
                all[0]["last"]["outcome"] == released && all[0]["runs"][0]["outcome"] == detailed
            })
            .await;
    };
    tokio::join!(
        check("slow", "failed", "timed_out"),
        check("stopped", "interrupted", "interrupted")
    );
}

#[tokio::test]
async fn previews_and_usage_errors_need_no_store() {
    let fleet = Fleet::at("invalid:".to_owned());
    for (line, code, part) in [
        (
            "schedule next @daily --time-zone Europe/Berlin --from 2027-03-27T23:30 -n 2",
            0,
            "Sun 2027-03-28 00:00:00 CET\nMon 2027-03-29 00:00:00 CEST\n",
        ),
        (
            "schedule next 90m --from 2030-01-01T01:00+01:00 -n 1 --json",
            0,
            r#"["2030-01-01T01:30:00Z"]"#,
        ),
        ("schedule next @yearly --from 9999-06-01", 0, "no more due times"),
        ("schedule next @daily --from tomorrow", 2, "such as 2030-01-31"),
        ("schedule next @daily -n 0", 2, "--limit"),
        ("schedule next @daily --time-zone Mars", 1, "Mars"),
        ("schedule next 0 3 * * *", 2, "quotes"),
        ("schedule run x --timeout 1m", 2, "--wait"),
        ("schedules pause x", 2, "`coordinator schedule pause`"),
        ("schedules x run --wait", 2, "`coordinator schedule run`"),
        ("schedule list", 2, "coordinator schedules"),
        ("schedules x y", 2, "at most one name"),
    ] {
        fleet.assert_output(line, code, part).await;
    }
}

#[tokio::test]
async fn why_refers_a_schedule_to_its_history() {
    let scene = Scene::new().await;
    for (name, code) in [("backup", 2), ("reports/daily", 2), ("2030", 1)] {
        scene.add_overdue(name).await;
        let command = format!("schedule history {name}");
        let hint = format!("run `coordinator {command}`");
        let why = format!("why {name}");
        scene.fleet.assert_output(&why, code, &hint).await;
        scene.fleet.assert_output(&command, 0, "").await;
    }
    let other = scene.fleet.assert_output("why reports/weekly", 2, "").await;
    assert!(!other.contains("schedule"), "{other}");
    let pasted = "why password=s3cret";
    scene.fleet.assert_output(pasted, 2, "history NAME`").await;
}

#[tokio::test]
async fn every_printed_time_is_labeled_with_its_zone() {
    let scene = Scene::new().await;
    let _worker = scene.fleet.worker("b").await;
    scene.add_gated("backup").await;
    scene.run_until("backup", RunOutcome::Running).await;
    for line in
        ["schedules", "schedule history backup", "schedule reset backup", "history", "why 0"]
    {
        let output = scene.fleet.command(line).env("TZ", "JST-9").output();
        let text = String::from_utf8(with_timeout(output).await.unwrap().stdout).unwrap();
        let times = text.split(' ').filter(|word| word.matches(':').count() == 2);
        assert_eq!(text.matches(" JST").count(), times.count().max(1), "{line}: {text}");
    }
}

/// A write with an unknown outcome can land for as long as its page keeps its revision.
#[tokio::test]
async fn a_request_that_changes_nothing_keeps_an_earlier_one_from_landing() {
    let scene = Scene::new().await;
    scene.add_overdue("backup").await;
    let store = scene.operator.backend().checkpoints.as_ref().unwrap();
    let (group, keyspace) = (scene.operator.group(), SCHEDULE_REQUESTS.into());
    for (first, repeated, part) in [
        ("resume", "resume backup", "is not paused"),
        ("resume", "resume --all", "no paused schedules"),
        ("pause", "pause backup", "already paused"),
        ("pause", "pause --all", "already paused"),
    ] {
        for verb in ["pause", first] {
            scene.fleet.assert_output(&format!("schedule {verb} backup"), 0, "").await;
        }
        let (page, mut late) = store.list(group, &keyspace).await.unwrap().pop_first().unwrap();
        late.fence = FencingToken::new(late.fence.get() + 1);
        scene.fleet.assert_output(&format!("schedule {repeated}"), 0, part).await;
        assert!(!store.replace(group, &keyspace, page, &late).await.unwrap(), "{repeated}");
        // A later resume time would skip the runs that have been due since the real one.
        let stored = store.peek(group, &keyspace, page).await.unwrap().unwrap();
        assert_eq!(stored.position, late.position, "{repeated}");
    }
}

#[tokio::test]
async fn pausing_exits_with_69_if_the_store_refuses_writes() {
    let Some(program) = found("redis-bin", RedisProgram::find()) else { return };
    let redis = Redis::start(&program, &[]).unwrap();
    let fleet = Fleet::at(redis.url() + "?trust_empty_store=true");
    let node = fleet.builder("a").start().await.unwrap();
    tokio::spawn(node.schedule("backup", RARELY).run(|_| async { Ok(()) }));
    fleet.until("schedules", |all| !all.is_empty()).await;
    redis.ask(&["CONFIG", "SET", "min-replicas-to-write", "1"]).unwrap();
    for line in ["schedule pause backup", "schedule pause --all"] {
        fleet.assert_output(line, 69, "NOREPLICAS").await;
    }
}

#[tokio::test]
async fn a_replacement_names_the_schedules_that_stay_paused() {
    let scene = Scene::new().await;
    let fleet = &scene.fleet;
    scene.add_overdue("old").await;
    scene.node.shutdown().await.unwrap();
    let directory = tempfile::tempdir().unwrap();
    let backup = directory.path().join("backup.jsonl").display().to_string();
    fleet.assert_output(&format!("export {backup}"), 0, "").await;
    scene.add_overdue("newest").await;
    let warning = "will stay paused: newest; run `coordinator schedule resume --all` after";
    fleet
        .assert_outputs(&[
            ("schedule pause --all", 0, "paused `newest`"),
            (&format!("import --replace --dry-run {backup}"), 0, warning),
            (&format!("import --replace {backup}"), 0, warning),
            ("schedule resume newest", 0, "resumed `newest`"),
        ])
        .await;
}
