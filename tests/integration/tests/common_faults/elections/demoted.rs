//! Primaries that are demoted.

use super::{KEPT_TTL, TTL, campaigning_with};
use crate::kit::{Sandbox, Store as _, Tested, first_of, holds, ms, one_at_a_time};

/// The primary is demoted during a term. The leader steps down by its own clock, nobody leads on a read-only server,
/// and one member leads once it is a primary again.
#[tokio::test]
async fn a_demoted_primary_is_stepped_down_from() -> Tested {
    for (server, sandbox) in Sandbox::each_alone().await? {
        let mut members = campaigning_with(&sandbox, &[("a", KEPT_TTL), ("b", TTL)]).await?;
        Sandbox::demote(&server).await?;
        members[0].until("lost x").await?;
        for member in &mut members {
            member.listen(ms(1_500)).await;
            assert_eq!(member.count("error").await, 0);
        }
        assert_eq!(members[1].count("elected x").await, 0);
        server.promote().await?;
        first_of(&mut members, "elected x").await?;
        one_at_a_time(&holds(&mut members, "x").await, 2);
        for member in &mut members {
            member.quit().await?;
        }
    }
    Ok(())
}
