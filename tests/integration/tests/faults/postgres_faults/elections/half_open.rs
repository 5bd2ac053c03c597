//! Leaders whose sessions are closed only on the server's side.

use std::time::Duration;

use coordinator_harness::process::now;

use crate::postgres_faults::kit::{
    LONG_TTL, Sandbox, Sessions, Store as _, Tested, before_expiry, holds, longest_overlap,
    one_at_a_time,
};
use crate::postgres_faults::on_servers::cut_off::Pair;

/// The leader's TTL when the successor has to wait it out.
const TTL: Duration = Duration::from_secs(3);

/// P7, and ONE-LEADER without A-CLOSE: a proxied connection is misconfigured as direct, so the
/// leader doesn't notice that it has been declared dead. Unless `WaitOut` is set, the terms overlap
/// for the rest of the old leader's trust window.
#[tokio::test]
async fn p7_overlap_is_bounded_by_the_trust_window_and_absent_with_wait_out() -> Tested {
    for policy in ["evidence", "wait-out"] {
        let Some(sandbox) = Sandbox::shared() else {
            return Ok(());
        };
        let sandbox = sandbox.with("direct", "true").with("takeover", policy);
        let ttl = if policy == "evidence" { LONG_TTL } else { TTL };
        let mut pair = Pair::with_ttl(sandbox.with_long_ttl(), ttl).await?;
        let sessions = Sessions::of(&pair.sandbox).await?;
        sessions.proof("a").await?;
        sessions.until_watched(&["a"]).await?;
        // Prevent the leader from reconnecting and learning that it was declared dead.
        pair.proxy.refuse().await?;
        let partitioned_at = now();
        pair.proxy.close_server_side().await;
        let closed = now();
        let took = pair.taken_over(partitioned_at).await?;
        if policy == "evidence" {
            let elected = now();
            while pair.members[0].until("acts x").await?.at <= elected {}
            pair.proxy.close_client_side().await;
            pair.proxy.accept().await?;
        }
        pair.members[0].until("lost x").await?;
        let holds = holds(&mut pair.members, "x").await;
        let overlap = longest_overlap(&holds);
        println!(
            "P7 sessions closed on the server only, {policy}: takeover after {took:?}, \
             overlap {overlap:?}"
        );

        if policy == "wait-out" {
            one_at_a_time(&holds, 2);
        } else {
            // If there is no overlap, the fault wasn't injected and the measurement is meaningless.
            assert!(overlap > Duration::ZERO);
            before_expiry(&holds);
            assert!(
                holds[0].trusted_until < closed + ttl,
                "the old leader renewed its lease: {holds:#?}"
            );
        }
    }
    Ok(())
}
