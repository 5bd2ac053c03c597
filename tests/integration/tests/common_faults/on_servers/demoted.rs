//! Primaries that are demoted.

use coordinator_harness::process::now;

use crate::common::elections::{KEPT_TTL, TTL, campaigning_with, until_deposed};
use crate::kit::{Sandbox, Store as _, Tested, holds, one_at_a_time, until_one_leads};

/// The primary is demoted during a term. The leader steps down by its own clock, nobody leads on a read-only server,
/// and one member leads once it is a primary again.
#[tokio::test]
async fn a_demoted_primary_is_stepped_down_from() -> Tested {
    for (server, sandbox) in Sandbox::each_alone().await? {
        let mut members = campaigning_with(&sandbox, &[("a", KEPT_TTL), ("b", TTL)]).await?;
        Sandbox::demote(&server).await?;
        // No trust window that was granted before the demotion reaches this far.
        let limit = now() + KEPT_TTL;
        members[0].listen(KEPT_TTL + TTL).await;
        for member in &mut members {
            let terms = until_deposed(member).await?;
            assert!(
                terms.iter().all(|term| term.trusted_until < limit),
                "{terms:#?}"
            );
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
