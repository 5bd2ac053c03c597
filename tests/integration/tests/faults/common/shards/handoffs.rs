//! Shard handoffs.

use super::SERVE;
use super::kit::{
    LONG_TTL, Member, SHARDS, Sandbox, Store as _, Tested, all_served, ms, one_owner_each, owned,
};

/// H8: the old owner finishes before the new one starts, no matter how long the drain takes. Work
/// that exceeds the drain timeout is canceled first.
#[tokio::test]
async fn h8_the_next_owner_waits_for_the_drain_even_if_it_overruns() -> Tested {
    for (linger, drain, took) in [(500, 5_000, ms(500)), (60_000, 700, ms(700))] {
        for sandbox in Sandbox::each() {
            let serve = format!("{SERVE} linger={linger} drain={drain}");
            let mut members =
                vec![Member::start("a", &sandbox.url(), LONG_TTL, &[serve.as_str()])?];
            all_served(&mut members).await?;
            members.push(Member::start("b", &sandbox.url(), LONG_TTL, &[SERVE])?);
            let joined = members[1].until("ready").await?;
            for _ in 0..SHARDS / 2 {
                let first = members[1].until("elected k/").await?;
                assert!(
                    first.at.saturating_sub(joined.at) >= took,
                    "the new owner started before the drain ended"
                );
            }
            assert_eq!(owned(&mut members[0]).await, SHARDS / 2);
            one_owner_each(&mut members).await;
        }
    }
    Ok(())
}
