//! Suspended processes and stalled work.

use super::{TTL, campaigning};
use crate::kit::{Member, Sandbox, Store as _, Tested, holds, ms, one_at_a_time};

/// E12, P2: suspended waiters are woken in turn, and each delays the take-over briefly, not by a ttl.
#[tokio::test]
async fn p2_waiters_that_stand_still_cost_a_moment_each() -> Tested {
    let Some(sandbox) = Sandbox::shared() else {
        return Ok(());
    };
    let mut members = campaigning(&sandbox, &["a", "b", "c"]).await?;
    sandbox.until_waiting(2).await?;
    for waiter in &mut members[1..] {
        waiter.suspend()?;
    }
    members.push(Member::start(
        "d",
        &sandbox.url(),
        TTL,
        &["lead x ttl=1000"],
    )?);
    members[3].until("ready").await?;
    sandbox.until_waiting(3).await?;
    let killed = members[0].kill()?;
    let elected = members[3].until("elected x").await?;
    let took = elected.at.saturating_sub(killed);
    println!("P2 kill -9 to next behind two waiters that stand still: {took:?}");
    // Two times max(250 ms, ttl / 4) in the queue, and at worst the leader's window beside it.
    assert!(took < ms(1_000 + 2 * 250 + 500), "{took:?}");
    for waiter in &mut members[1..3] {
        waiter.resume()?;
        waiter.listen(TTL).await;
    }
    one_at_a_time(&holds(&mut members, "x").await, 2);
    Ok(())
}
