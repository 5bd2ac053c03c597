//! H: shard owners that lose network connectivity.

use coordinator_harness::{Direction, Mode, Proxy};

use super::common::shards::{SERVE, TTL};
use super::kit::{
    LONG_TTL, Member, SHARDS, Sandbox, Store as _, Tested, all_served, holds, ms, one_owner_each,
    owned, until_owns,
};

/// H5: a partitioned owner stops its work before its shards move. After reconnecting, it owns no
/// shards until they are granted again.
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
        // Each shard is granted again with a new token. The owner doesn't resume work under its old
        // grant.
        for shard in 0..SHARDS {
            let all = holds(&mut members, &format!("k/{shard}")).await;
            let owners: Vec<_> = all.iter().map(|hold| hold.member.as_str()).collect();
            assert!(owners.contains(&"b"), "shard {shard}: {owners:?}");
        }
    }
    Ok(())
}

/// H12: an owner resends a lost release report, so no shard stays idle.
#[tokio::test]
async fn h12_a_lost_release_is_resent() -> Tested {
    for sandbox in Sandbox::each() {
        let proxy = Proxy::before(sandbox.server()).await?;
        let serve = format!("{SERVE} linger=200");
        let mut members =
            vec![Member::start("a", &sandbox.through(&proxy), LONG_TTL, &[serve.as_str()])?];
        all_served(&mut members).await?;
        members.push(Member::start("b", &sandbox.url(), LONG_TTL, &[SERVE])?);
        // The owner has seen the revocation and is draining. Drop its report, then reset the
        // connection.
        members[0].until("stopped k/").await?;
        proxy.set(Direction::ToServer, Mode::Lose);
        members[0].listen(ms(600)).await;
        proxy.reset_all().await;
        proxy.set(Direction::ToServer, Mode::Pass);
        until_owns(&mut members[1], SHARDS / 2).await?;
        all_served(&mut members).await?;
        one_owner_each(&mut members).await;
        for shard in 0..SHARDS {
            let all = holds(&mut members, &format!("k/{shard}")).await;
            assert!(
                all.iter().all(|hold| hold.lost.is_none()),
                "no owner should have lost its lease: {all:#?}"
            );
        }
    }
    Ok(())
}
