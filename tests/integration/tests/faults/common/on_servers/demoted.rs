//! Demotion of the primary.

use coordinator_harness::process::now;

use super::common::elections::{KEPT_TTL, TTL, campaigning_with, until_deposed};
use super::kit::{Sandbox, Store as _, Tested, holds, one_at_a_time, until_one_leads};

/// When the primary is demoted, the leader steps down as its trust window expires. There is no
/// leader while the server is read-only, and a new one is elected after the server is promoted
/// again.
#[tokio::test]
async fn the_leader_steps_down_when_the_primary_is_demoted() -> Tested {
    for (server, sandbox) in Sandbox::each_alone().await? {
        let mut members = campaigning_with(&sandbox, &[("a", KEPT_TTL), ("b", TTL)]).await?;
        Sandbox::demote(&server).await?;
        // Every trust window from before the demotion ends by this time.
        let limit = now() + KEPT_TTL;
        members[0].listen(KEPT_TTL + TTL).await;
        for member in &mut members {
            let terms = until_deposed(member).await?;
            assert!(terms.iter().all(|term| term.trusted_until < limit), "{terms:#?}");
            assert_eq!(member.count("error").await, 0);
        }
        server.promote().await?;
        until_one_leads(&mut members, now()).await?;
        one_at_a_time(&holds(&mut members, "x").await, 2);
        for member in &mut members {
            member.quit().await?;
        }
    }
    Ok(())
}
