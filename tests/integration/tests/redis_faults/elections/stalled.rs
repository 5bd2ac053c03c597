//! Suspended processes and servers, and stalled work.

use coordinator_harness::process::now;

use super::{CUT_OFF, TTL, campaigning};
use crate::kit::{Sandbox, Store as _, Tested, holds, ms, one_at_a_time};

/// E12, D2: the first waiter is suspended when the leader dies. The next waiter leads within one poll, and the first
/// does not seize leadership when it resumes.
#[tokio::test]
async fn d2_a_waiter_that_stands_still_holds_nobody_up_for_long() -> Tested {
    for sandbox in Sandbox::each() {
        let mut members = campaigning(&sandbox, &["a", "b", "c"]).await?;
        members[1].suspend()?;
        let killed = members[0].kill()?;
        let elected = members[2].until("elected x").await?;
        let took = elected.at.saturating_sub(killed);
        println!("D2 kill -9 to next behind a waiter that stands still, {sandbox}: {took:?}");
        assert!(took < CUT_OFF + TTL * 2, "{took:?}");
        members[1].resume()?;
        members[1].listen(TTL * 2).await;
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
            let deadline = back + TTL * 5;
            loop {
                let all = holds(&mut members, "x").await;
                if all.iter().any(|hold| hold.to > now()) {
                    break;
                }
                assert!(now() < deadline, "nobody leads after {span} ms: {all:#?}");
                members[0].listen(ms(20)).await;
            }
            let took = now().saturating_sub(back);
            println!("E8 server still for {span} ms, then a leader after {took:?}, {sandbox}");
            members[0].listen(ms(500)).await;
        }
        one_at_a_time(&holds(&mut members, "x").await, 2);
        for member in &mut members {
            member.quit().await?;
        }
    }
    Ok(())
}
