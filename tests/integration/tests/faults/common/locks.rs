//! L: locks.

use super::kit::{
    LONG_TTL, Member, Sandbox, Store as _, Tested, before_expiry, holds, ms, one_at_a_time,
};

/// L4, D2: the waiter acquires the lock after the holder dies. If the store detects crashes, this
/// happens before the lease can expire.
#[tokio::test]
async fn l4_the_waiter_is_woken_when_the_holder_dies() -> Tested {
    for sandbox in Sandbox::each_kind_of_lease() {
        let sandbox = sandbox.with_long_ttl();

        let ttl = if sandbox.sees_deaths() { LONG_TTL } else { ms(1_000) };
        // Start the waiter first, so that the holder's short lease doesn't have to outlast process
        // startup.
        let mut waiter = Member::start("b", &sandbox.url(), LONG_TTL, &[])?;
        waiter.until("ready").await?;
        let command = format!("hold l ttl={}", ttl.as_millis());
        let holder = Member::start("a", &sandbox.url(), LONG_TTL, &[command.as_str()])?;
        let mut members = vec![holder, waiter];
        members[0].until("elected l").await?;
        if sandbox.sees_deaths() {
            sandbox.disable_polling().await?;
            sandbox.until_death_is_detectable("a").await?;
        }
        members[1].send(&format!("hold l ttl={}", LONG_TTL.as_millis()))?;
        tokio::select! {
            queued = sandbox.until_waiting(1) => queued?,
            // On a busy machine, the short lease may expire first and leave the queue empty.
            Ok(_) = members[0].until("lost l"), if !sandbox.sees_deaths() => {}
        }
        let killed = members[0].kill()?;
        let held = members[1].until("elected l").await?;
        let took = held.at.saturating_sub(killed);
        println!("L4 takeover after kill -9, {sandbox}: {took:?}");
        let all = holds(&mut members, "l").await;
        one_at_a_time(&all, 2);
        if sandbox.sees_deaths() {
            before_expiry(&all);
        }
    }
    Ok(())
}
