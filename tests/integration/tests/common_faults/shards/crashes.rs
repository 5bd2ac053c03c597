//! Owners that die.

use super::{SERVE, TTL};
use crate::kit::{
    Member, SHARDS, Sandbox, Store as _, Tested, all_served, one_owner_each, until_owns,
};

/// H4: each member is killed in turn, including the planner. The others own all shards again, and no shard ever has
/// two owners.
#[tokio::test]
async fn h4_each_member_in_turn_dies_and_its_shards_are_owned_again() -> Tested {
    for sandbox in Sandbox::each() {
        let start = |name: &str| Member::start(name, &sandbox.url(), TTL, &[SERVE]);
        let mut members = vec![start("m0")?, start("m1")?, start("m2")?];
        all_served(&mut members).await?;
        for turn in 0..3 {
            let killed = members[turn].kill()?;
            let served = all_served(&mut members).await?;
            println!(
                "H4 kill -9 of {turn} to all owned, {sandbox}: {:?}",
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
