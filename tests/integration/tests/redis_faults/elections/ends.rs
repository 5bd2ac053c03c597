//! Leaders that end one after the other.

use super::AT_ONCE;
use crate::common::elections::{campaigning_with, candidate};
use crate::kit::{RESTART_TTL, Sandbox, Store as _, Tested, holds, one_at_a_time};

/// L3, D2: waiters lead in order of arrival, each woken by its predecessor's release.
#[tokio::test]
async fn l3_waiters_lead_in_the_order_in_which_they_came() -> Tested {
    for sandbox in Sandbox::each() {
        // A waiter has a quarter of its ttl to take its turn.
        let mut members = campaigning_with(
            &sandbox,
            &["a", "b", "c", "d"].map(|name| (name, RESTART_TTL)),
        )
        .await?;
        for leader in 0..3 {
            members[leader].send("resign x")?;
            let resigned = members[leader].until("resigned x").await?;
            let elected = members[leader + 1].until("elected x").await?;
            let took = elected.at.saturating_sub(resigned.at);
            assert!(took < AT_ONCE, "{took:?}");
        }
        let all = holds(&mut members, "x").await;
        one_at_a_time(&all, 4);
        let order: Vec<_> = all.iter().map(|hold| hold.member.as_str()).collect();
        assert_eq!(order, ["a", "b", "c", "d"]);
        // The next waiter detects a death by its own timer.
        members.push(candidate("e", &sandbox.url(), RESTART_TTL)?);
        sandbox.until_waiting(1).await?;
        let killed = members[3].kill()?;
        let elected = members[4].until("elected x").await?;
        assert!(elected.at.saturating_sub(killed) < RESTART_TTL + AT_ONCE);
    }
    Ok(())
}
