//! Owners that die, and owners that are cut off.

use coordinator_harness::{Direction, Mode, Proxy};

use super::{SERVE, TTL};
use crate::kit::{
    Member, SHARDS, Sandbox, Store as _, Tested, all_served, holds, one_owner_each, owned,
    until_owns,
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

/// H5: an owner that is cut off stops by its own clock before its shards move. When it returns, it has none until they
/// are granted again.
#[tokio::test]
async fn h5_an_isolated_owner_stops_in_time_and_comes_back_with_nothing() -> Tested {
    for sandbox in Sandbox::each() {
        let proxy = Proxy::before(sandbox.server()).await?;
        let mut members = vec![
            Member::start("a", &sandbox.through(&proxy), TTL, &[SERVE])?,
            Member::start("b", &sandbox.url(), TTL, &[SERVE])?,
        ];
        all_served(&mut members).await?;
        until_owns(&mut members[0], SHARDS / 2).await?;
        proxy.set(Direction::Both, Mode::Hold);
        until_owns(&mut members[1], SHARDS).await?;
        assert_eq!(owned(&mut members[0]).await, 0);
        proxy.close_client_side().await;
        proxy.set(Direction::Both, Mode::Pass);
        until_owns(&mut members[0], SHARDS / 2).await?;
        one_owner_each(&mut members).await;
        // Each shard is granted again under a new token. None resumes under its old grant.
        for shard in 0..SHARDS {
            let all = holds(&mut members, &format!("k/{shard}")).await;
            let owners: Vec<_> = all.iter().map(|hold| hold.member.as_str()).collect();
            assert!(owners.contains(&"b"), "shard {shard}: {owners:?}");
        }
    }
    Ok(())
}
