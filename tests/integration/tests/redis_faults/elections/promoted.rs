//! A replica without the last writes is promoted.

use coordinator_harness::process::now;
use coordinator_harness::{Direction, Mode, Proxy, Redis};

use super::{LEAD, TTL};
use crate::common::elections::candidate;
use crate::kit::{
    Member, RESTART_TTL, Sandbox, Store as _, Tested, holds, ms, one_at_a_time, wanted_clients,
};

/// E20, I2, I6, I7, K1: the replica that replaces the primary does not know of the last term. A leader that still
/// trusts its lease keeps leading. Nobody else leads until the maximum ttl has passed, and the tokens rise.
#[tokio::test]
async fn e20_a_replica_that_knows_too_little_grants_nothing_until_all_trust_has_ended() -> Tested {
    for client in wanted_clients() {
        for survivor in [true, false] {
            let Some(primary) = Redis::start(&[]).await? else {
                return Ok(());
            };
            let stream = Proxy::to(primary.address())?;
            let replica = Redis::replica_of(&primary, stream.port(), &[]).await?;
            // Members connect to this proxy, which leads to the primary first and to the replica later.
            let front = Proxy::to(primary.address())?;
            let sandbox = Sandbox::on(client, &primary).max_ttl(RESTART_TTL);
            let url = sandbox.through(&front);
            let start = |name: &str| candidate(name, &url, RESTART_TTL);
            let mut members = vec![start("a")?];
            members[0].until("elected x").await?;
            members.push(start("b")?);
            members[1].until("ready").await?;
            sandbox.until_waiting(1).await?;
            replica.until_caught_up(&primary).await?;
            // From here on the replica receives nothing, so it will not know of the next term.
            stream.set(Direction::Both, Mode::Hold);
            members[0].kill()?;
            members[1].until("elected x").await?;
            members.push(start("c")?);
            members[2].until("ready").await?;

            let down = now();
            primary.crash().await?;
            replica.promote().await?;
            front.lead_to(replica.address());
            let mut since = down;
            if survivor {
                // It still trusts its lease, and the store knows no later holder, so it stays the leader (I6).
                members[1].listen(RESTART_TTL + ms(1_000)).await;
                assert_eq!(members[1].count("lost x").await, 0);
                since = members[1].kill()?;
            } else {
                members[1].kill()?;
            }
            let elected = members[2].until("elected x").await?;
            let took = elected.at.saturating_sub(since);
            println!("E20 promoted to next, {client}, holder survives {survivor}: {took:?}");
            assert!(
                elected.at.saturating_sub(down) >= RESTART_TTL,
                "no quarantine"
            );
            assert!(took < RESTART_TTL + ms(2_500), "{took:?}");
            members[2].listen(ms(300)).await;
            one_at_a_time(&holds(&mut members, "x").await, 3);
        }
    }
    Ok(())
}

/// I8, D3: a primary that requires a replica is cut off from it, and keeps serving its clients. It renews nothing, so
/// its leader steps down before the promoted replica elects another.
#[tokio::test]
async fn i8_a_primary_that_is_cut_off_from_the_replica_it_must_have_renews_nothing() -> Tested {
    for client in wanted_clients() {
        // A server counts a replica some time after it has connected; a promotion disconnects it.
        let takes_writes = async |server: &Redis| {
            let counted = server.until_info("replication", "min_slaves_good_slaves", "1");
            counted.await
        };
        let must = [
            ("min-replicas-to-write", "1"),
            ("min-replicas-max-lag", "1"),
        ];
        let Some(primary) = Redis::start(&must).await? else {
            return Ok(());
        };
        let stream = Proxy::to(primary.address())?;
        let replica = Redis::replica_of(&primary, stream.port(), &must).await?;
        // The new primary also requires a replica.
        let _its_own = Redis::replica_of(&replica, replica.port(), &[]).await?;
        let sandbox = Sandbox::on(client, &primary)
            .with("trust_empty_store", "true")
            .with("max_ttl_seconds", "2");
        takes_writes(&primary).await?;
        let mut a = Member::start("a", &sandbox.url(), TTL, &[LEAD])?;
        a.until("elected x").await?;
        // A replica that is still empty would be trusted to be new.
        replica.until_caught_up(&primary).await?;
        let cut = now();
        stream.set(Direction::Both, Mode::Hold);
        replica.promote().await?;
        takes_writes(&replica).await?;
        let url = sandbox.at(&replica.url());
        let mut b = Member::start("b", &url, TTL, &[LEAD])?;
        a.until("lost x").await?;
        let elected = b.until("elected x").await?;
        let took = elected.at.saturating_sub(cut);
        println!("I8 cut off from the replica to the next leader there, {client}: {took:?}");
        assert_eq!(a.count("elected x").await, 1);
        one_at_a_time(&holds([&mut a, &mut b], "x").await, 2);
    }
    Ok(())
}
