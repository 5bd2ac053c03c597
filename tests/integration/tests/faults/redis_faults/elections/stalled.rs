//! Suspended processes and servers, and stalled work.

use coordinator_harness::process::now;

use super::{TTL, campaigning};
use crate::redis_faults::common::elections::campaigning_with;
use crate::redis_faults::kit::{
    LONG_TTL, Sandbox, Store as _, Tested, holds, ms, one_at_a_time, until_confirmed,
};

/// E12, D2: the first waiter is suspended when the leader dies. The next waiter gets the lease long
/// before the first one's queue entry expires, and the first waiter doesn't take over when it
/// resumes.
#[tokio::test]
async fn d2_a_suspended_waiter_loses_its_turn() -> Tested {
    for (server, sandbox) in Sandbox::each_on(&[]).await? {
        let sandbox = sandbox.with("trust_empty_store", "true");
        let candidates = ["a", "b", "c"].map(|name| (name, LONG_TTL));
        let mut members = campaigning_with(&sandbox, &candidates).await?;
        members[1].suspend()?;
        members[0].kill()?;
        // Expire the lease early, then force a reconnect so that the waiters poll as if their
        // timers had fired.
        for key in sandbox.keys("lock")? {
            server.ask(&["HSET", &key, "expires", "0"]).await?;
        }
        server.ask(&["CLIENT", "KILL", "TYPE", "pubsub"]).await?;
        members[2].until("elected x").await?;
        members[1].resume()?;
        sandbox.until_waiting(1).await?;
        assert_eq!(members[1].count("elected x").await, 0);
        one_at_a_time(&holds(&mut members, "x").await, 2);
    }
    Ok(())
}

/// E5, E8: the server is suspended for periods shorter and longer than the TTL. Its connections
/// stay open and its clock keeps running. Terms never overlap, and there is a leader afterward.
#[tokio::test]
async fn e8_a_suspended_server_never_yields_two_leaders() -> Tested {
    for (server, sandbox) in Sandbox::each_alone().await? {
        let mut members = campaigning(&sandbox, &["a", "b", "c"]).await?;
        for millis in [300, 700, 1_500, 4_000] {
            server.freeze().await?;
            for member in &mut members[..1] {
                member.listen(ms(millis)).await;
            }
            server.thaw().await?;
            let back = now();
            until_confirmed(&mut members, "x", TTL, back).await?;
            let took = now().saturating_sub(back);
            println!("E8 server suspended for {millis} ms, leader after {took:?}, {sandbox}");
        }
        one_at_a_time(&holds(&mut members, "x").await, 2);
        for member in &mut members {
            member.quit().await?;
        }
    }
    Ok(())
}
