//! Daily jobs that fall due at a known moment.

use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, bail, ensure};
use jiff::{SignedDuration, Timestamp};
use serde_json::Value;

use crate::fleet::{Fleet, MAX_WAIT, Member};
use crate::observer::job_command;

/// The jobs are set up at least this long before they are due, which is the default TTL.
const NOTICE: Duration = Duration::from_secs(10);
/// The time that each attempt allows for the members to start, in seconds.
const STARTUP_ALLOWANCES: [u64; 3] = [3, 15, 60];

/// The command that runs a job.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Runner {
    /// `coordinator cron`, which only holds the job's lease around a run.
    Cron,
    /// `coordinator exec --every`, which has a permanent leader.
    Every,
}

/// Jobs that are all due at the same time. Two members compete for each.
#[derive(Debug)]
pub struct DailyJobs {
    /// The job's name for each runner.
    pub names: Vec<String>,
    /// When they are due.
    pub due: Instant,
}

impl Fleet {
    /// Starts one job per runner, and returns once the store knows them. If that took so long that
    /// they are almost due, starts over with a later time.
    pub fn daily_jobs(&mut self, runners: &[Runner]) -> Result<DailyJobs> {
        for (attempt, allowance) in STARTUP_ALLOWANCES.into_iter().enumerate() {
            let (now, wall) = (Instant::now(), Timestamp::now());
            let lead = SignedDuration::try_from(NOTICE + Duration::from_secs(allowance + 1))?;
            let due_at = Timestamp::from_second(wall.as_second() + lead.as_secs())?;
            let due = now + due_at.duration_since(wall).unsigned_abs();
            let expression = due_at.strftime("%-S %-M %-H * * *").to_string();
            let (mut names, mut members) = (Vec::new(), Vec::new());
            for &runner in runners {
                let name = format!("{runner:?}-{attempt}").to_lowercase();
                members.extend(self.start_job(runner, &name, &expression)?);
                names.push(name);
            }
            self.wait_for_schedules(MAX_WAIT, |all| {
                let is_known = |name: &String| all.iter().any(|it| it["name"] == **name);
                names.iter().all(is_known)
            })?;
            if Instant::now() + NOTICE <= due {
                return Ok(DailyJobs { names, due });
            }
            for member in members {
                self.stop(member);
            }
        }
        bail!("the members took too long to start")
    }

    /// Returns whether a job has moved on to the next day without starting its run. Call this after
    /// the due time.
    pub(crate) fn is_given_up(&self, job: &str) -> Result<bool> {
        let all = self.schedules()?;
        // An emptied store doesn't list the job until a member has written it again.
        let Some(job) = all.iter().find(|it| it["name"] == job) else {
            return Ok(false);
        };
        let next = job["next"].as_str().map(str::parse::<Timestamp>);
        Ok(job["last"].is_null() && next.transpose()? > Some(Timestamp::now()))
    }

    /// Waits until the store's schedules meet a condition.
    pub fn wait_for_schedules(
        &self,
        limit: Duration,
        condition: impl Fn(&[Value]) -> bool,
    ) -> Result<()> {
        let deadline = Instant::now() + limit;
        loop {
            let began = Instant::now();
            if condition(&self.schedules()?) {
                return Ok(());
            }
            ensure!(began < deadline, "timed out waiting for the schedules");
            thread::sleep(began.elapsed().max(Duration::from_millis(250)));
        }
    }

    fn schedules(&self) -> Result<Vec<Value>> {
        Ok(serde_json::from_str(&self.run("schedules --json")?)?)
    }

    fn start_job(&mut self, runner: Runner, name: &str, expression: &str) -> Result<[Member; 2]> {
        let command = job_command(name);
        let (subcommand, arguments) = match runner {
            Runner::Cron => {
                let crontab =
                    format!("CRON_TZ=UTC\n# coordinator: name={name}\n{expression} * {command}\n");
                self.write(name, &crontab)?;
                ("cron", vec![name])
            }
            Runner::Every => {
                let schedule = ["--name", name, "--every", expression];
                ("exec", [schedule, ["--", "sh", "-c", &command]].concat())
            }
        };
        Ok([self.spawn(subcommand, &arguments)?, self.spawn(subcommand, &arguments)?])
    }
}
