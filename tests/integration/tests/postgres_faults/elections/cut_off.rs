//! Leaders whose sessions are closed only on the server's side.

use std::time::Duration;

use coordinator_harness::process::now;

use crate::common::elections::cut_off::Pair;
use crate::kit::{Sandbox, Sessions, Tested, holds, longest_overlap, one_at_a_time};

/// The leader's ttl. The successor must start while the leader still trusts, even if the session that watches the
/// leader is still connecting.
const TTL: Duration = Duration::from_secs(3);

/// The holder's longest trust window with that ttl.
const TRUST: Duration = Duration::from_millis(2_700);

/// P7, and ONE-LEADER without A-CLOSE: a proxied path is declared direct, so the end of all sessions counts as a death,
/// and the leader does not notice. The overlap is the rest of its trust window. With `WaitOut` there is none.
#[tokio::test]
async fn p7_the_residual_of_evidence_is_the_rest_of_a_window_and_of_waiting_out_nothing() -> Tested
{
    for policy in ["evidence", "wait-out"] {
        let Some(sandbox) = Sandbox::shared() else {
            return Ok(());
        };
        let sandbox = sandbox.with("direct", "true").with("takeover", policy);
        let mut pair = Pair::with_ttl(sandbox, TTL).await?;
        Sessions::of(&pair.sandbox).await?.proof("a").await?;
        let cut = now();
        pair.proxy.close_server_side().await;
        let took = pair.taken_over(cut).await?;
        pair.members[0].until("lost x").await?;
        let holds = holds(&mut pair.members, "x").await;
        let overlap = longest_overlap(&holds);
        println!(
            "P7 all sessions closed at the server alone, {policy}: next after {took:?}, overlap {overlap:?}"
        );
        assert!(overlap <= TRUST, "{overlap:?}");
        if policy == "wait-out" {
            one_at_a_time(&holds, 2);
        } else {
            // Without overlap the fault did not happen, and the measurement would be meaningless.
            assert!(overlap > Duration::ZERO);
        }
    }
    Ok(())
}
