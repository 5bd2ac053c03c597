//! Suspended processes and servers, and stalled work.

use coordinator_harness::process::now;

use super::{TTL, campaigning};
use crate::common::elections::campaigning_with;
use crate::kit::{
    LONG_TTL, Sandbox, Store as _, Tested, holds, ms, one_at_a_time, until_confirmed,
};

/// E12, D2: the first waiter is suspended when the leader dies. It loses its turn to the next waiter, although its place
/// in the queue would outlast the hang deadline. It does not seize leadership when it resumes.
#[tokio::test]
async fn d2_a_waiter_that_stands_still_holds_nobody_up_for_long() -> Tested {
    for (server, sandbox) in Sandbox::each_on(&[]).await? {
        let sandbox = sandbox.with("trust_empty_store", "true");
        let candidates = ["a", "b", "c"].map(|name| (name, LONG_TTL));
        let mut members = campaigning_with(&sandbox, &candidates).await?;
        members[1].suspend()?;
        members[0].kill()?;
        // Skip to the end of the lease. A reconnect makes the waiters poll, as their timers would.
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

/// E5, E8: the server is suspended for less and for more than a ttl. Connections stay open, nothing answers, and its
/// clock keeps running. No two terms overlap, and one member leads afterwards.
#[tokio::test]
async fn e8_a_server_that_stands_still_never_makes_two_leaders() -> Tested {
    for (server, sandbox) in Sandbox::each_alone().await? {
        let mut members = campaigning(&sandbox, &["a", "b", "c"]).await?;
        for span in [300, 700, 1_500, 4_000] {
            server.freeze().await?;
            for member in &mut members[..1] {
                member.listen(ms(span)).await;
            }
            server.thaw().await?;
            let back = now();
            until_confirmed(&mut members, "x", TTL, back).await?;
            let took = now().saturating_sub(back);
            println!("E8 server still for {span} ms, then a leader after {took:?}, {sandbox}");
        }
        one_at_a_time(&holds(&mut members, "x").await, 2);
        for member in &mut members {
            member.quit().await?;
        }
    }
    Ok(())
}
