//! Rejects a crontab whose jobs don't fit in the group's table of origins.

use anyhow::{Result, ensure};
use coordinator_core::MAX_POSITION_BYTES;
use coordinator_node::__private::Origin;

use crate::cron::job::Job;

/// The rest of each page is for the retired jobs that the store keeps.
const USABLE_PAGE_BYTES: usize = MAX_POSITION_BYTES / 8 * 7;
/// How many versions of the file an origin lists after a few edits.
const VERSIONS: usize = 3;
/// Stands for the hash of a version or a path.
const HASH: &str = "00000000";

pub(super) fn check(jobs: &[Job]) -> Result<()> {
    let origins = jobs.iter().map(|job| {
        let versions = vec![HASH.into(); VERSIONS];
        (job.name.clone(), Origin { versions, path: HASH.into(), ..job.origin() })
    });
    let needed = Origin::largest_page(origins)?;
    ensure!(
        needed <= USABLE_PAGE_BYTES,
        "it has {} jobs, but a group can only record about {} like these; split the file, and run \
         each part with its own --group",
        jobs.len(),
        jobs.len() as u64 * USABLE_PAGE_BYTES as u64 / needed as u64
    );
    Ok(())
}
