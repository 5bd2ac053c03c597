//! Shard owner crashes.

use super::kit::{
    Member, SHARDS, Sandbox, Store as _, Tested, all_served, one_owner_each, until_owns,
};
use super::{SERVE, TTL};

/// H4: each member is killed in turn, including the planner. The others take over its shards, and
/// no shard ever has two owners.
#[tokio::test]
async fn h4_shards_are_reassigned_when_any_member_dies() -> Tested {
    for sandbox in Sandbox::each() {
        let start = |name: &str| Member::start(name, &sandbox.url(), TTL, &[SERVE]);
        let mut members = vec![start("m0")?, start("m1")?, start("m2")?];
        all_served(&mut members).await?;
        for turn in 0..3 {
            let killed = members[turn].kill()?;
            let served = all_served(&mut members).await?;
            println!(
                "H4 recovery after kill -9 of member {turn}, {sandbox}: {:?}",
                served.saturating_sub(killed)
            );

            members.push(start(&format!("m{}", turn + 3))?);
            all_served(&mut members).await?;
            until_owns(&mut members[turn + 3], SHARDS / 3).await?;
        }
        one_owner_each(&mut members).await;
    }
    Ok(())
}
