//! Leaders whose sessions are closed only on the server's side.

use std::time::Duration;

use coordinator_tests::servers::process::now;

use crate::common::elections::cut_off::Pair;
use crate::kit::{Place, Sessions, Tested, longest_overlap, one_at_a_time, reigns};

/// The leader's. Its successor must follow while it trusts, also if the session that watches it is only being dialled.
const TTL: Duration = Duration::from_secs(3);

/// What is left of that ttl for the holder, at most.
const TRUST: Duration = Duration::from_millis(2_700);

/// P7, and what becomes of ONE-LEADER without A-CLOSE: a path is declared direct that is not, so the end of all sessions is taken for a death,
/// and the leader hears nothing of it. The overlap is what was left of its window; under `WaitOut` there is none.
#[tokio::test]
async fn p7_the_residual_of_evidence_is_the_rest_of_a_window_and_of_waiting_out_nothing() -> Tested
{
    for policy in ["evidence", "wait-out"] {
        let Some(place) = Place::shared() else {
            return Ok(());
        };
        let place = place.with("direct", "true").with("takeover", policy);
        let mut pair = Pair::with_ttl(place, TTL).await?;
        Sessions::of(&pair.place).await?.proof("a").await?;
        let cut = now();
        pair.proxy.close_server_side().await;
        let took = pair.taken_over(cut).await?;
        pair.members[0].until("lost x").await?;
        let reigns = reigns(&mut pair.members, "x").await;
        let overlap = longest_overlap(&reigns);
        println!(
            "P7 all sessions closed at the server alone, {policy}: next after {took:?}, overlap {overlap:?}"
        );
        assert!(overlap <= TRUST, "{overlap:?}");
        if policy == "wait-out" {
            one_at_a_time(&reigns, 2);
        } else {
            // Else the fault did not happen, and the figure says nothing.
            assert!(overlap > Duration::ZERO);
        }
    }
    Ok(())
}
