//! Telling similar jobs apart, and controlling them together.

use nix::sys::signal::Signal::SIGHUP;
use serde_json::{Value, json};

use super::fixture::{schedules, start, wait_for, write};
use crate::lab::Lab;

const CRONTAB: &str = "# coordinator: name=invoices\n\
    @yearly ./manage.py send_invoices --key hunter2\n\
    # coordinator: name=sync\n\
    @yearly ./sync hunter2\n\
    # coordinator: name=sessions description=Cleanup\n\
    @yearly ./manage.py clearsessions\n";

#[test]
fn jobs_are_listed_with_their_task_and_current_line() {
    let lab = Lab::new();
    let member = start(&lab, CRONTAB);
    let wait_until_listed = |expected: Value| {
        wait_for(&expected.to_string(), || {
            let mut all = schedules(&lab, None);
            all.sort_by_key(|it| it["crontab_line"].as_u64());
            let found = all.iter().map(|it| json!([it["crontab_line"], it["description"]]));
            (found.collect::<Value>() == expected).then_some(())
        });
    };
    wait_until_listed(json!([[2, "send_invoices"], [4, null], [6, "Cleanup"]]));
    for (command, part) in
        [("schedules", "LINE"), ("status", "(line 4)"), ("status --json", r#""crontab_line":4"#)]
    {
        let text = lab.expect(command, 0, part);
        assert!(text.contains("send_invoices") && !text.contains("hunter2"), "{text}");
    }
    write(&lab, "crontab", &format!("\n{CRONTAB}"));
    member.child.signal(SIGHUP);
    wait_until_listed(json!([[3, "send_invoices"], [5, null], [7, "Cleanup"]]));
}

#[test]
fn every_job_can_be_paused_and_resumed() {
    let lab = Lab::new();
    lab.expect("schedule pause --all", 1, "no schedules");
    lab.expect("schedule pause", 2, "--all");
    lab.expect("schedule resume job --all", 2, "cannot be used with");
    let _member = start(&lab, CRONTAB);
    let paused =
        || -> Vec<_> { schedules(&lab, None).iter().map(|it| it["paused"] == true).collect() };
    wait_for("the jobs", || (paused() == [false; 3]).then_some(()));
    let closed = std::io::pipe().unwrap().1;
    let status = lab.command("schedule pause --all").stdout(closed).output().unwrap().status;
    assert!(status.success());
    assert_eq!(paused(), [true; 3]);
    lab.expect("schedule pause --all", 0, "already paused");
    lab.expect("schedule resume --all", 0, "resumed `sync`");
    assert_eq!(paused(), [false; 3]);
    lab.expect("schedule resume --all", 0, "no paused schedules");
}
