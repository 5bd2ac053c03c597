//! Follows the changelog's upgrade steps on a running crontab.
//!
//! `COORDINATOR_TEST_OLD_CLI` names 0.1.7's command. `cargo xtask beside` builds it and sets that.
//! Otherwise, the old members run this version, and so start with the edited file.

use std::collections::BTreeMap;
use std::process::Command;
use std::{env, fs};

use jiff::Timestamp;
use nix::sys::signal::Signal::{SIGHUP, SIGTERM};
use serde_json::Value;

use super::fixture::{wait_for, write};
use super::job_names::add_names;
use crate::lab::{Lab, Process, binary};
use crate::postgres::start_postgres;

/// The number of seconds between the due times of each job that logs its runs.
const PERIOD: usize = 6;
const LOGGING_JOBS: usize = 3;
/// Needs every step, and has one job on two lines.
const CRONTAB: &str = "\
MAILTO=ops
*/6 * * * * * ./log seconds
0-59/12 * * * * * * ./log two-lines
6-59/12 * * * * * * ./log two-lines
# coordinator: retries=1
@every 6s ./log settings
0 3 29 2 * true leap day
";

struct Fleet {
    lab: Lab,
    url: String,
}

impl Fleet {
    fn command(&self, program: &str, words: &str) -> Command {
        let mut command = self.lab.program(program);
        command.args(words.split(' ')).env("TZ", "Europe/Berlin");
        command.env("COORDINATOR_URL", &self.url).env("COORDINATOR_GROUP", "default");
        command
    }

    fn start(&self, program: &str, flags: &str) -> Process {
        let words = format!("cron crontab --ttl 30s{flags}");
        let mut member = Process::start(self.command(program, &words));
        member.after("loaded 4 jobs");
        member
    }

    /// Checks a copy of the crontab with the new command and the new service's flags.
    fn check(&self, crontab: &str) -> (bool, String) {
        write(&self.lab, "new-crontab", crontab);
        let command = self.command(&binary(), "cron --check new-crontab --on-failure true");
        let mut check = Process::start(command);
        (check.end().success(), check.seen)
    }

    fn schedules(&self, program: &str) -> Vec<Value> {
        let output = self.command(program, "schedules --json").output().unwrap();
        serde_json::from_slice(&output.stdout).unwrap()
    }

    /// Returns the due times that each job has logged, in Unix seconds.
    fn runs(&self) -> BTreeMap<String, Vec<i64>> {
        let log = fs::read_to_string(self.lab.0.path().join("runs")).unwrap_or_default();
        let mut runs = BTreeMap::<_, Vec<_>>::new();
        for line in log.split_inclusive('\n').filter_map(|line| line.strip_suffix('\n')) {
            let (job, due) = line.split_once(' ').unwrap();
            let due: Timestamp = due.parse().unwrap();
            runs.entry(job.to_owned()).or_default().push(due.as_second());
        }
        runs
    }

    fn await_runs(&self) {
        let since = Timestamp::now().as_second();
        wait_for("every job to run again", || {
            let fresh = self.runs().into_values().filter(|dues| dues.last() > Some(&since));
            (fresh.count() == LOGGING_JOBS).then_some(())
        });
    }
}

/// Returns what identifies each job and its times.
fn definitions(schedules: &[Value]) -> Vec<[&Value; 3]> {
    schedules.iter().map(|job| [&job["name"], &job["cron"], &job["time_zone"]]).collect()
}

fn no_run_is_lost_or_repeated(url: String) {
    let fleet = Fleet { lab: Lab::new(), url };
    fleet.lab.script("log", "#!/bin/sh\necho $1 $COORDINATOR_DUE >> runs");
    let (is_valid, errors) = fleet.check(CRONTAB);
    assert!(!is_valid && errors.contains("seventh") && errors.contains("CRON_TZ=UTC"), "{errors}");
    let named = add_names(CRONTAB, &errors);
    let edited = format!("CRON_TZ=UTC\n{}", named.replace("*/6 * * * * *", "*/6 * * * * * *"));
    let (is_valid, output) = fleet.check(&edited);
    assert!(is_valid, "{output}");

    let (new, new_flags) = (binary(), " --on-failure true");
    let (old, old_flags, original) = match env::var("COORDINATOR_TEST_OLD_CLI") {
        Ok(old) => (old, "", CRONTAB),
        Err(_) => (binary(), new_flags, edited.as_str()),
    };
    write(&fleet.lab, "crontab", original);
    let mut members = [(); 2].map(|()| fleet.start(&old, old_flags));
    fleet.await_runs();
    let before = wait_for("every job", || Some(fleet.schedules(&old)).filter(|all| all.len() == 4));

    write(&fleet.lab, "crontab", &edited);
    for member in &mut members {
        member.child.signal(SIGHUP);
        let summary = member.after("reloaded");
        assert!(summary.contains(" 0 added") && summary.ends_with(" 0 deleted"), "{summary}");
        fleet.await_runs();
    }
    // The last step rolls one machine back.
    for (at, program) in [(0, &new), (1, &new), (0, &old)] {
        members[at].child.signal(SIGTERM);
        members[at].end();
        members[at] = fleet.start(program, new_flags);
        fleet.await_runs();
    }

    let after = fleet.schedules(&new);
    assert_eq!(definitions(&after), definitions(&before));
    for (old, new) in before.iter().zip(&after) {
        assert_eq!(old["runs"][0]["due"], new["runs"][0]["due"], "{new}");
        assert_ne!(new["status"], "retired");
    }
    for (job, dues) in fleet.runs() {
        let expected: Vec<_> = (dues[0]..).step_by(PERIOD).take(dues.len()).collect();
        assert_eq!(dues, expected, "{job}");
    }
}

#[test]
fn no_run_is_lost_or_repeated_on_sqlite() {
    no_run_is_lost_or_repeated("sqlite:fleet.db".into());
}

#[test]
fn no_run_is_lost_or_repeated_on_postgres() {
    if let Some(server) = start_postgres(&[]) {
        no_run_is_lost_or_repeated(server.url());
    }
}
