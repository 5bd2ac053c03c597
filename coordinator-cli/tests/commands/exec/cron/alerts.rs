//! Alerts about runs that are given up (J8).

use nix::sys::signal::Signal::{SIGHUP, SIGTERM};

use super::fixture::{wait_for, write};
use crate::lab::{Lab, Process};

const ALERT: &str = "echo alert $COORDINATOR_WILL_RETRY $COORDINATOR_DETAIL";

fn start(lab: &Lab, crontab: &str, alert: &str) -> Process {
    write(lab, "crontab", crontab);
    let mut command = lab.command("cron crontab --ttl 30s --on-failure");
    command.arg(alert);
    Process::start(command)
}

fn run_job(lab: &Lab) {
    wait_for("the schedule", || {
        let output = lab.command("schedule run job").output().unwrap();
        output.status.success().then_some(())
    });
}

#[test]
fn the_last_attempt_promises_no_retry() {
    for crontab in [
        "# coordinator: name=job\n@every 1s ./missing",
        "# coordinator: name=job retries=3\n@every 1s false",
    ] {
        let lab = Lab::new();
        let alert = start(&lab, crontab, ALERT).after("alert ");
        assert!(alert.starts_with("false"), "{crontab}: {alert}");
    }
}

#[test]
fn a_retry_that_an_edit_drops_is_reported() {
    let crontab = "# coordinator: name=job retries=1 retry-delay=10m\n0 0 29 2 * false";
    for edited in ["# deleted", &crontab.replace("job", "renamed")] {
        let lab = Lab::new();
        let mut member = start(&lab, crontab, ALERT);
        run_job(&lab);
        assert_eq!(member.after("alert "), "true exit code 1");
        write(&lab, "crontab", edited);
        member.child.signal(SIGHUP);
        assert_eq!(
            member.after("alert "),
            "false exit code 1; not retried because the job was renamed or deleted"
        );
    }
}

#[test]
fn a_mailer_can_finish_in_the_background_even_during_a_shutdown() {
    let lab = Lab::new();
    let mailer = "(while kill -0 $$; do sleep 0.05; done; echo orphaned; \
        while [ -e crontab ]; do sleep 0.05; done; echo delivered) &";
    let mut member = start(&lab, "# coordinator: name=job\n0 0 29 2 * false", mailer);
    run_job(&lab);
    member.after("orphaned");
    member.child.signal(SIGTERM);
    wait_for("the member to leave", || {
        let members = lab.command("members --json").output().unwrap();
        members.stdout.starts_with(b"[]").then_some(())
    });
    std::fs::remove_file(lab.0.path().join("crontab")).unwrap();
    member.after("delivered");
    member.end();
}
