//! Shard handoffs.

use coordinator_harness::{Direction, Mode, Proxy};

use super::SERVE;
use crate::kit::{
    LONG_TTL, Member, SHARDS, Sandbox, Store as _, Tested, all_served, holds, ms, one_owner_each,
    owned, until_owns,
};

/// H8: the old owner finishes before the new one starts, however much of its drain timeout it uses. If it overruns the
/// timeout, it is cancelled first.
#[tokio::test]
async fn h8_the_drain_ends_before_the_next_owner_starts_also_when_it_overruns() -> Tested {
    for (linger, drain, took) in [(500, 5_000, ms(500)), (60_000, 700, ms(700))] {
        for sandbox in Sandbox::each() {
            let serve = format!("{SERVE} linger={linger} drain={drain}");
            let mut members = vec![Member::start(
                "a",
                &sandbox.url(),
                LONG_TTL,
                &[serve.as_str()],
            )?];
            all_served(&mut members).await?;
            members.push(Member::start("b", &sandbox.url(), LONG_TTL, &[SERVE])?);
            let joined = members[1].until("ready").await?;
            for _ in 0..SHARDS / 2 {
                let first = members[1].until("elected k/").await?;
                assert!(
                    first.at.saturating_sub(joined.at) >= took,
                    "it did not wait"
                );
            }
            assert_eq!(owned(&mut members[0]).await, SHARDS / 2);
            one_owner_each(&mut members).await;
        }
    }
    Ok(())
}

/// H12: an owner's report of its release is lost. The owner repeats it, and no shard stays idle.
#[tokio::test]
async fn h12_a_release_that_is_lost_on_the_way_is_sent_again() -> Tested {
    for sandbox in Sandbox::each() {
        let proxy = Proxy::before(sandbox.server()).await?;
        let serve = format!("{SERVE} linger=200");
        let mut members = vec![Member::start(
            "a",
            &sandbox.through(&proxy),
            LONG_TTL,
            &[serve.as_str()],
        )?];
        all_served(&mut members).await?;
        members.push(Member::start("b", &sandbox.url(), LONG_TTL, &[SERVE])?);
        // The owner has received the revocation and finishes. Its report is lost, along with the connection.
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
                "nobody lost trust: {all:#?}"
            );
        }
    }
    Ok(())
}
