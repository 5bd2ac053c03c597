//! One version of the crontab, and which of its jobs may start (J7). The bookkeeper decides, and the
//! workers wait for its decisions.

use std::collections::BTreeMap;
use std::sync::Arc;

use anyhow::{Result, bail};
use jiff::Timestamp;
use tokio::sync::watch;

use super::job::Job;
use super::lineage::Version;

#[derive(Default)]
pub(super) struct Rollout {
    pub(super) version: Arc<Version>,
    /// Whether another version of the file has replaced a job since this member loaded it.
    pub(super) is_outdated: bool,
    admissions: BTreeMap<String, watch::Sender<Admission>>,
}

pub(super) enum Admission {
    /// The job only waits for the store, or for a run to end.
    Pending,
    /// Another member still has the job's predecessor.
    Deferred,
    /// A request that the job needs keeps failing with this error.
    Blocked(String),
    /// The job may start. The due times up to `starts_after` belong to its predecessor.
    Granted { starts_after: Option<Timestamp> },
}

impl Rollout {
    pub(super) fn new(version: Arc<Version>, is_outdated: bool) -> Self {
        let admissions = version
            .jobs
            .keys()
            .map(|name| (name.clone(), watch::Sender::new(Admission::Pending)))
            .collect();
        Self { version, is_outdated, admissions }
    }

    /// Waits until `job` may start. Returns the last due time that belongs to its predecessor, if it
    /// has ever had one.
    pub(super) async fn admit(&self, job: &Job) -> Result<Option<Timestamp>> {
        let Some(mut admission) = self.admissions.get(&job.name).map(watch::Sender::subscribe)
        else {
            // The job was deleted, so its worker is about to be stopped.
            return std::future::pending().await;
        };
        loop {
            match &*admission.borrow_and_update() {
                Admission::Pending | Admission::Deferred => {}
                Admission::Blocked(error) => bail!("{error}"),
                Admission::Granted { starts_after } => return Ok(*starts_after),
            }
            admission.changed().await?;
        }
    }

    pub(super) fn has_admitted(&self, name: &str) -> bool {
        self.admissions
            .get(name)
            .is_some_and(|admission| matches!(*admission.borrow(), Admission::Granted { .. }))
    }

    pub(super) fn decide(&self, name: &str, admission: Admission) {
        self.admissions[name].send_replace(admission);
    }

    /// Passes an error to the jobs that are waiting for the store. Returns whether any job has yet
    /// to start.
    pub(super) fn block(&self, error: &str) -> bool {
        let mut is_waiting = false;
        for admission in self.admissions.values() {
            admission.send_modify(|admission| {
                match admission {
                    Admission::Granted { .. } => return,
                    Admission::Deferred => {}
                    Admission::Pending | Admission::Blocked(_) => {
                        *admission = Admission::Blocked(error.to_owned());
                    }
                }
                is_waiting = true;
            });
        }
        is_waiting
    }
}
