//! Tracks shard ownership in keyspace `k`.

use std::time::Duration;

use anyhow::bail;
use coordinator_harness::process::now;

use super::{LONG, Member, Tested, holds, longest_overlap, ms};

/// The number of shards in keyspace `k`.
pub(crate) const SHARDS: usize = 6;

/// Waits until each shard has an owner that trusts its lease, then returns the current time.
pub(crate) async fn all_served(members: &mut [Member]) -> Tested<Duration> {
    let deadline = now() + LONG;
    loop {
        let mut idle = Vec::new();
        for shard in 0..SHARDS {
            let all = holds(members.iter_mut(), &format!("k/{shard}")).await;
            let present = now();
            if !all.iter().any(|hold| hold.to > present) {
                idle.push(shard);
            }
        }
        if idle.is_empty() {
            return Ok(now());
        }
        if now() > deadline {
            bail!("shards without an owner: {idle:?}");
        }
        for member in members.iter_mut().filter(|member| member.killed.is_none()) {
            member.listen(ms(5)).await;
        }
    }
}

/// Asserts that no shard ever had two owners, and that tokens increase with each grant.
pub(crate) async fn one_owner_each(members: &mut [Member]) -> usize {
    let mut grants = 0;
    for shard in 0..SHARDS {
        let all = holds(members.iter_mut(), &format!("k/{shard}")).await;
        let overlap = longest_overlap(&all);
        assert!(overlap.is_zero(), "shard {shard}, {overlap:?}: {all:#?}");
        // If a renewal succeeds after the trust window has ended, the owner resumes under the same
        // grant.
        let rise = all.windows(2).all(|pair| {
            let (one, next) = (&pair[0], &pair[1]);
            one.token < next.token || (one.token == next.token && one.member == next.member)
        });
        assert!(rise, "shard {shard}: {all:#?}");
        grants += all.len();
    }
    grants
}

/// Returns how many shards the member currently owns.
pub(crate) async fn owned(member: &mut Member) -> usize {
    let mut count = 0;
    for shard in 0..SHARDS {
        let all = holds([&mut *member], &format!("k/{shard}")).await;
        count += usize::from(all.iter().any(|hold| hold.to > now()));
    }
    count
}

/// Waits until this member owns at least `count` shards.
pub(crate) async fn until_owns(member: &mut Member, count: usize) -> Tested {
    let deadline = now() + LONG;
    while owned(member).await < count {
        if now() > deadline {
            bail!("{} owns fewer than {count} shards", member.name);
        }
        member.listen(ms(20)).await;
    }
    Ok(())
}
