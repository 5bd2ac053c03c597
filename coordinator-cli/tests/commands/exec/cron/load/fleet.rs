//! Three members running a crontab whose jobs append to a shared log.

use std::collections::VecDeque;
use std::fs::{self, File};
use std::path::{Path, PathBuf};

use jiff::Timestamp;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::Value;

use super::audit::{EDITED, Event, JOBS, PERIOD, runs, time};
use crate::exec::cron::fixture::{schedules, wait_for, write};
use crate::lab::{Lab, Running};

/// A held job keeps logging, so an overlapping run would show up as interleaved lines.
const SCRIPT: &str = r#"
log() {
    echo "$1 $COORDINATOR_SCHEDULE $COORDINATOR_DUE $COORDINATOR_ATTEMPT $COORDINATOR_MEMBER $$ $JOB" >> jobs.log
}
log began
while [ -e "hold-$COORDINATOR_MEMBER" ]; do log held; sleep 0.2; done
log ended
"#;

pub(super) struct Fleet<'a> {
    lab: &'a Lab,
    url: String,
    /// Oldest first.
    members: VecDeque<(String, Running)>,
    started: usize,
    /// The version of the crontab that members load, and the one that they all have.
    edits: usize,
    deployed_edits: usize,
}

impl<'a> Fleet<'a> {
    pub(super) fn start(lab: &'a Lab, url: &str) -> Self {
        write(lab, "job.sh", SCRIPT);
        write(lab, "jobs.log", "");
        let url = format!("{url}?max_ttl_seconds=5");
        let mut fleet =
            Self { lab, url, members: VecDeque::new(), started: 0, edits: 0, deployed_edits: 0 };
        for _ in 0..3 {
            fleet.add_member(None);
        }
        fleet
    }

    /// Renames a few jobs, in the file that members load from now on.
    pub(super) fn edit_crontab(&mut self) {
        self.edits += 1;
    }

    pub(super) fn reload(&self, member: usize) {
        let (name, process) = &self.members[member];
        self.write_crontab(name);
        process.signal(Signal::SIGHUP);
    }

    /// Makes [`Self::await_recovery`] expect the edited jobs to have replaced the old ones.
    pub(super) fn finish_rollout(&mut self) {
        self.deployed_edits = self.edits;
    }

    /// Stops the oldest member in the middle of a run, and starts a new member.
    pub(super) fn replace_oldest(&mut self, signal: Signal, preload: Option<&Path>) {
        let held = self.hold_job();
        self.members[0].1.signal(signal);
        // Only let the job finish if the shutdown is graceful.
        let _held = (signal == Signal::SIGKILL).then_some(held);
        self.await_exit_of_oldest();
        self.add_member(preload);
    }

    /// Blocks the oldest member's jobs, and waits until one of them is running.
    pub(super) fn hold_job(&self) -> HeldJob {
        let (member, skipped) = (&self.members[0].0, self.log().len());
        let file = self.lab.0.path().join(format!("hold-{member}"));
        File::create(&file).unwrap();
        let event = wait_for(&format!("a job on {member}"), || {
            let mut events = self.log().into_iter().skip(skipped);
            events.find(|event| event.kind == "held" && event.member == *member)
        });
        HeldJob { file, pid: Pid::from_raw(event.pid) }
    }

    /// Waits until every job has succeeded again, and every member has run a job.
    pub(super) fn await_recovery(&self, fault: &str) {
        let since = Timestamp::now();
        let is_success = |run: &Value| run["outcome"] == "succeeded" && time(&run["due"]) > since;
        wait_for(&format!("recovery from {fault}"), || {
            let mut all = schedules(self.lab, Some(&self.url));
            let retired = all.extract_if(.., |job| job["status"] == "retired").count();
            let recovered = all.iter().filter(|job| runs(job).iter().any(is_success));
            let has_run = |name: &str| {
                all.iter().flat_map(runs).any(|run| run["member"] == name && is_success(run))
            };
            (recovered.count() == JOBS
                && retired == self.deployed_edits * EDITED
                && self.members.iter().all(|(name, _)| has_run(name)))
            .then_some(())
        });
        println!(
            "recovered from {fault} in {:.1}s",
            Timestamp::now().duration_since(since).as_secs_f64()
        );
    }

    /// Shuts down every member, and returns the stored history and the jobs' own log.
    pub(super) fn stop(&mut self) -> (Vec<Value>, Vec<Event>) {
        for (_, member) in &self.members {
            member.signal(Signal::SIGTERM);
        }
        while !self.members.is_empty() {
            self.await_exit_of_oldest();
        }
        (schedules(self.lab, Some(&self.url)), self.log())
    }

    fn add_member(&mut self, preload: Option<&Path>) {
        self.started += 1;
        let name = format!("m{}", self.started);
        self.write_crontab(&name);
        let mut command = self.lab.command(&format!(
            "cron {name} -q --member {name} --ttl 5s --keep-runs 250 --wait-for-store 2m"
        ));
        let log = self.lab.0.path().join("members.log");
        command
            .env("COORDINATOR_URL", &self.url)
            .envs(preload.map(|library| ("LD_PRELOAD", library)))
            .stderr(File::options().create(true).append(true).open(log).unwrap());
        self.members.push_back((name, Running(command.spawn().unwrap())));
    }

    /// Each member reads the lines from a different path, and they start in different orders.
    fn write_crontab(&self, member: &str) {
        let mut lines: Vec<_> = (0..JOBS).map(|it| crontab_entry(it, self.edits)).collect();
        lines.rotate_left(self.started);
        write(self.lab, member, &lines.concat());
    }

    fn await_exit_of_oldest(&mut self) {
        let (name, mut member) = self.members.pop_front().unwrap();
        wait_for(&format!("{name} to exit"), || member.0.try_wait().unwrap());
    }

    fn log(&self) -> Vec<Event> {
        let text = self.read("jobs.log");
        let complete = text.split_inclusive('\n').filter(|line| line.ends_with('\n'));
        complete.map(Event::parse).collect()
    }

    fn read(&self, file: &str) -> String {
        fs::read_to_string(self.lab.0.path().join(file)).unwrap_or_default()
    }
}

impl Drop for Fleet<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            println!("{}", self.read("members.log"));
        }
    }
}

fn crontab_entry(job: usize, edits: usize) -> String {
    let settings = ["", "retries=2 retry-delay=1s retry-interrupted"][job % 2];
    let version = if job < EDITED { edits } else { 0 };
    let script = "sh job.sh";
    let command = match job % 4 {
        0 => script.into(),
        1 => format!("timeout 1h {script}"),
        2 => format!("setsid {script}"),
        _ => format!("{script} &"),
    };
    let annotation = format!("# coordinator: name=job-{job}-v{version} {settings}\n");
    format!("{annotation}{}-59/{PERIOD} * * * * * * JOB={job} {command}\n", job % PERIOD)
}

/// A job that keeps running until this value is dropped.
pub(super) struct HeldJob {
    file: PathBuf,
    pid: Pid,
}

impl HeldJob {
    pub(super) fn await_exit(&self) {
        wait_for("the job to lose its lease", || kill(self.pid, None).err());
    }
}

impl Drop for HeldJob {
    fn drop(&mut self) {
        fs::remove_file(&self.file).ok();
    }
}
