//! Primaries that are demoted.

use super::{KEPT_TTL, TTL, campaigning_with};
use crate::kit::{Place, Store as _, Tested, first_of, ms, one_at_a_time, reigns};

/// The primary is demoted during a term. The leader steps down by its own clock, nobody leads on a read-only server,
/// and one member leads once it is a primary again.
#[tokio::test]
async fn a_demoted_primary_is_stepped_down_from() -> Tested {
    for (server, place) in Place::each_alone().await? {
        let mut members = campaigning_with(&place, &[("a", KEPT_TTL), ("b", TTL)]).await?;
        Place::demote(&server).await?;
        members[0].until("lost x").await?;
        for member in &mut members {
            member.listen(ms(1_500)).await;
            assert_eq!(member.count("error").await, 0);
        }
        assert_eq!(members[1].count("elected x").await, 0);
        server.promote().await?;
        first_of(&mut members, "elected x").await?;
        one_at_a_time(&reigns(&mut members, "x").await, 2);
        for member in &mut members {
            member.quit().await?;
        }
    }
    Ok(())
}
