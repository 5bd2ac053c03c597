//! Suspended processes and stalled work.

use super::campaigning_with;
use crate::postgres_faults::kit::{
    LONG_TTL, Sandbox, Sessions, Store as _, Tested, before_expiry, holds, one_at_a_time,
};

/// E12, P2: suspended waiters are skipped, so a takeover doesn't wait for the lease or their queue
/// entries to expire.
#[tokio::test]
async fn p2_suspended_waiters_only_delay_a_takeover_briefly() -> Tested {
    let Some(sandbox) = Sandbox::shared() else {
        return Ok(());
    };
    let (sandbox, names) = (sandbox.with_long_ttl(), ["a", "b", "c", "d"]);
    let mut members = campaigning_with(&sandbox, &names.map(|name| (name, LONG_TTL))).await?;
    let sessions = Sessions::of(&sandbox).await?;
    sessions.until_watched(&names).await?;
    for waiter in &mut members[1..3] {
        waiter.suspend()?;
    }
    let keep = sandbox
        .sql("update {schema}.lease_waiter set until = 'infinity' where owner in ('b', 'c')");
    assert_eq!(sessions.client.execute(&keep, &[]).await?, 2);
    let killed = members[0].kill()?;
    let elected = members[3].until("elected x").await?;
    let took = elected.at.saturating_sub(killed);
    println!("P2 takeover after kill -9, behind two suspended waiters: {took:?}");
    for waiter in &mut members[1..3] {
        waiter.resume()?;
    }
    sandbox.until_waiting(2).await?;
    let all = holds(&mut members, "x").await;
    one_at_a_time(&all, 2);
    before_expiry(&all);
    Ok(())
}
