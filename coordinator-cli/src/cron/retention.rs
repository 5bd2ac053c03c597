//! Limits how many jobs the store keeps after they have left the crontab (J7).

use std::collections::BTreeSet;

use anyhow::Result;
use coordinator_node::__private::{Origin, crontab_versions, crontabs};
use tracing::info;

use super::departure::snapshot;
use super::lineage::{Origins, Status, Version};
use crate::exec::Supervisor;

/// A job whose origin was deleted relies on some of the later ones being in its bucket of the table.
const KEPT_RETIRED: usize = 512;
/// Limits how long a reload waits for deletions.
const BATCH: usize = 256;

/// Deletes some of the oldest jobs above the limit, and returns how many. The jobs in `leaving` are
/// still needed.
pub(super) async fn prune(
    supervisor: &Supervisor,
    version: &Version,
    leaving: &BTreeSet<&str>,
) -> Result<usize> {
    let store = crontabs(supervisor.node());
    let origins = store.origins().await?;
    if origins.len() <= KEPT_RETIRED {
        return Ok(0);
    }
    let Some(members) = snapshot(supervisor).await? else {
        return Ok(0);
    };
    let mut in_use = crontab_versions(members.live());
    in_use.insert(version.id.clone());
    let mut unused = unused(&origins, &in_use);
    unused.retain(|name, _| !version.jobs.contains_key(name) && !leaving.contains(name.as_str()));

    let names = excess_retired(&unused);
    let batch: Origins =
        names.iter().take(BATCH).filter_map(|name| unused.remove_entry(name)).collect();
    if batch.is_empty() {
        return Ok(0);
    }
    let count = store.purge(batch.clone(), |rest| relink(rest, &batch)).await?;
    if count > 0 {
        info!("deleted the history of {count} of the oldest jobs that no member has");
    }
    Ok(count)
}

/// Returns the jobs that no member has, or is about to take over from.
fn unused(origins: &Origins, in_use: &BTreeSet<String>) -> Origins {
    let is_awaited = |origin: &Origin| {
        origin.successor.as_ref().is_some_and(|(name, version)| {
            in_use.contains(version) && Status::of(name, origins) != Status::Active
        })
    };
    let mut unused = origins.clone();
    unused.retain(|_, origin| !origin.is_in(in_use) && !is_awaited(origin));
    unused
}

fn excess_retired(unused: &Origins) -> Vec<String> {
    let mut retired: Vec<_> =
        unused.iter().filter_map(|(name, origin)| Some((origin.retired?, name))).collect();
    retired.sort_unstable();
    retired.truncate(retired.len().saturating_sub(KEPT_RETIRED));
    retired.into_iter().map(|(_, name)| name.clone()).collect()
}

/// Makes links skip the deleted jobs, so that a stale member still finds the current one.
fn relink(origins: &mut Origins, deleted: &Origins) {
    for origin in origins.values_mut() {
        // The limit guards against a cycle.
        for _ in 0..deleted.len() {
            let next = origin
                .successor
                .as_ref()
                .and_then(|(name, _)| deleted.get(name))
                .filter(|next| next.successor.is_some());
            let Some(next) = next else {
                break;
            };
            origin.successor.clone_from(&next.successor);
            origin.is_certain &= next.is_certain;
        }
    }
}

#[cfg(test)]
mod tests {
    use jiff::Timestamp;

    use super::*;

    /// Returns a job that was renamed 600 times. Job `n` is in version `n`.
    fn edits() -> Origins {
        let origin = |n: i64| Origin {
            versions: vec![n.to_string()],
            retired: Timestamp::from_second(n).ok(),
            successor: Some(((n + 1).to_string(), (n + 1).to_string())),
            is_certain: n != 5,
            ..Origin::default()
        };
        (0..600).map(|n| (n.to_string(), origin(n))).collect()
    }

    #[test]
    fn only_the_oldest_retired_jobs_that_are_not_in_use_are_deleted() {
        let mut origins = edits();
        origins.get_mut("0").unwrap().retired = None;
        let excess = excess_retired(&unused(&origins, &["1".into()].into()));
        assert_eq!(excess, (2..88).map(|n| n.to_string()).collect::<Vec<_>>());
    }

    #[test]
    fn a_link_skips_deleted_jobs_and_is_only_as_certain_as_all_of_theirs() {
        let mut deleted = edits();
        let mut kept = Origins::from([deleted.remove_entry("0").unwrap()]);
        relink(&mut kept, &deleted);
        assert_eq!(kept["0"].successor, Some(("600".into(), "600".into())));
        assert!(!kept["0"].is_certain);
    }
}
