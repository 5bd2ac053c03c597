//! Checks that retries are distinguished from new claims.

use coordinator_core::{Acquisition, Key, Renewal};
use tokio::time::{Instant, sleep};

use super::client::Locks;
use super::tokens::require_increase;
use crate::lab::{Observation, SHORT, observed_within, until};
use crate::probe::poll_times;
use crate::report::{Verdict, require, require_eq};

pub(super) async fn asking_again_is_the_same_grant(lab: &Locks) -> Verdict {
    let ann = lab.client("ann").await?;
    let bob = lab.client("bob").await?;
    let key = Key::new("k");
    let (claim, token) = ann.take(&key, lab.long()).await?;
    for _ in 0..3 {
        let again = ann.acquire(&claim).await?;
        require_eq("a retry of the same claim", &again, &Acquisition::Granted(token))?;
    }
    // Retry on another connection to simulate a reconnect.
    let elsewhere = lab.succeeds("acquire", bob.backend.acquire(&claim)).await?;
    let wanted = Acquisition::Granted(token);
    require_eq("a retry over another connection", &elsewhere, &wanted)?;
    bob.require_holder(&key, &ann, token).await?;
    ann.renew_is(&claim, token, Renewal::Renewed, "the lease is still held").await
}

pub(super) async fn asking_again_prolongs_nothing(lab: &Locks) -> Verdict {
    let ann = &lab.client("ann").await?;
    let bob = &lab.client("bob").await?;
    lab.timed(|ttl, key| {
        Box::pin(async move {
            let key = Key::new(key);
            let sent_at = Instant::now();
            let (claim, token) = ann.take(&key, ttl).await?;
            until(sent_at, ttl * 8 / 10).await;
            let retried_at = Instant::now();
            let response = ann.acquire(&claim).await?;
            if observed_within(sent_at, ttl) == Observation::TooLate {
                return Ok(Observation::TooLate);
            }
            require_eq("a retry of the same claim", &response, &Acquisition::Granted(token))?;
            until(sent_at, ttl).await;
            // If the second request had reset the expiry, the grant would last a full TTL from that
            // request.
            while observed_within(retried_at, ttl) == Observation::InTime {
                let rival = bob.claim(&key, ttl);
                if let Acquisition::Granted(_) = bob.acquire(&rival).await? {
                    return Ok(observed_within(retried_at, ttl));
                }
                sleep(ttl / 50).await;
            }
            let what =
                format!("{key} to expire one TTL after the grant despite the retried `acquire`");
            lab.outlasted(&what, ttl)
        })
    })
    .await
}

pub(super) async fn a_released_claim_is_never_granted_again(lab: &Locks) -> Verdict {
    let ann = lab.client("ann").await?;
    let bob = lab.client("bob").await?;
    let key = Key::new("k");
    let (claim, token) = ann.take(&key, lab.long()).await?;
    ann.release_held(&claim, token).await?;
    ann.require_rejected(&claim, "the claim was released").await?;
    bob.require_free(&key, "after a rejected claim").await?;
    let (_, second) = ann.take(&key, lab.long()).await?;
    require_increase("a release", token, second)
}

pub(super) async fn a_new_process_under_an_old_name_claims_anew(lab: &Locks) -> Verdict {
    let first = lab.client("ann").await?;
    let second = lab.client("ann").await?;
    let key = Key::new("k");
    let (claim, token) = first.take(&key, lab.long()).await?;
    let twin = second.claim(&key, lab.long());
    require(twin.id == claim.id, "two claims with the same ID", (twin.id, claim.id))?;
    let response = second.acquire(&twin).await?;
    require(
        matches!(&response, Acquisition::HeldBy(holder) if holder.instance == first.instance),
        "`HeldBy` the original instance",
        response,
    )?;
    second
        .renew_is(
            &twin,
            token,
            Renewal::Lost,
            "the lease belongs to another instance of the same member",
        )
        .await?;
    first.release_held(&claim, token).await?;
    // This must succeed because the released claim with the same ID belongs to a different
    // instance.
    let after = second.granted(&twin).await?;
    require_increase("a release", token, after)
}

pub(super) async fn a_dropped_acquire_can_be_withdrawn(lab: &Locks) -> Verdict {
    let ann = lab.client("ann").await?;
    let bob = lab.client("bob").await?;
    for polls in 0..6 {
        let key = Key::new(format!("dropped-after-{polls}"));
        let claim = ann.claim(&key, lab.long());
        poll_times(ann.backend.acquire(&claim), polls).await;
        let token = ann.granted(&claim).await?;
        ann.release_held(&claim, token).await?;
        bob.eventually_granted(&key, SHORT, SHORT, "the attempt was withdrawn").await?;
    }
    Ok(())
}
