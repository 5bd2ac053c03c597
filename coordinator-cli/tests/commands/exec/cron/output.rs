//! Finding out why a job failed.

use super::fixture::{schedules, wait_for, write};
use crate::lab::{Lab, Process};

/// Fails once, after more output than is kept.
const FLAKY: &str = "[ -e ran ] && exit; touch ran; seq 5000; \
    echo 'cannot reach redis://app:hunter2@db'; echo; printf 'no newline'; exit 3";

#[test]
fn a_failed_runs_output_is_tagged_and_outlives_later_successes() {
    let lab = Lab::new();
    let settings = r#"# coordinator: name=sync description="Copies invoices" keep-runs=2"#;
    write(
        &lab,
        "crontab",
        &format!(
            "{settings}\n@every 1s {FLAKY}\n# coordinator: name=oops\n@every 1s echo oops >&2"
        ),
    );
    let mut command = lab.command("cron crontab --tag-output --keep-output --on-failure");
    command.arg(r#"echo "$COORDINATOR_OUTPUT" | tail -n 1 | sed 's/^/alert: /'"#);
    let mut member = Process::start(command);
    for line in
        ["[sync] 1\n", "[sync] 5000\n", "[sync] no newline\n", "] oops", "alert: no newline"]
    {
        while !member.seen.contains(line) {
            member.after("");
        }
    }
    let job = wait_for("the failure to leave the recent runs", || {
        let job = schedules(&lab, None).pop().filter(|it| it["name"] == "sync")?;
        (job["runs"][0]["outcome"] == "succeeded").then_some(job)
    });
    let output = job["last_failure"]["output"].as_str().unwrap();
    assert!(output.len() < 2_100 && output.starts_with("…\n4"), "{output}");
    assert!(job["runs"][0]["output"].is_null());
    lab.expect("schedules", 0, "Copies invoices");
    let history = lab.expect("schedule history sync", 0, "failed: exit code 3");
    assert!(history.contains("  cannot reach redis://app:***@db\n"), "{history}");
}

#[test]
fn output_is_only_stored_on_request_and_also_after_a_timeout() {
    for (flag, expected) in [("-q", None), ("--keep-output", Some("secret"))] {
        let lab = Lab::new();
        let options = format!("--every 1s --name job --timeout 3s {flag}");
        let _member = lab.exec(&options, "echo secret; exec sleep 1000");
        let failure = wait_for("a failure", || {
            let runs = schedules(&lab, None).pop()?["runs"].take();
            (runs[0]["outcome"] == "timed_out").then(|| runs[0].clone())
        });
        assert_eq!(failure["output"].as_str(), expected);
    }
}
