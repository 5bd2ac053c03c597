//! Checks handoffs during a quarantine. A backend whose renewals return no store identity only has
//! to keep the quarantine.

use coordinator_core::{Claim, FencingToken, Key, MemoryId};

use super::client::{Client, Locks};
use super::loss::quarantined;
use super::tokens::require_increase;
use crate::report::{Stop, Verdict};

type Grant = (Claim, FencingToken);

/// Renews the lease, and returns the store identity from the response.
async fn renew(client: &Client<'_>, (claim, token): &Grant) -> Result<Option<MemoryId>, Stop> {
    let call = client.backend.renew_with_identity(claim, *token);
    let what = format!("`renew_with_identity` of {}", claim.key);
    let (_, identity) = client.lab.succeeds(&what, call).await?;
    Ok(identity)
}

async fn release(client: &Client<'_>, grant: &Grant, renewed_under: Option<MemoryId>) -> Verdict {
    let (mut claim, token) = grant.clone();
    claim.renewed_under = renewed_under;
    client.release(&claim, token).await.map(drop)
}

async fn require_quarantine(client: &Client<'_>, key: &Key) -> Verdict {
    let claim = client.claim(key, client.lab.long());
    quarantined(client, &claim).await.map(drop)
}

pub(super) async fn a_release_without_the_identity_ends_no_quarantine(lab: &Locks) -> Verdict {
    let ann = lab.client("ann").await?;
    let bob = lab.client("bob").await?;
    let unnamed = ann.take(&Key::new("unnamed"), lab.long()).await?;
    let misnamed = ann.take(&Key::new("misnamed"), lab.long()).await?;
    let outdated = ann.take(&Key::new("outdated"), lab.long()).await?;
    lab.forget().await?;
    for (grant, identity) in [(&unnamed, None), (&misnamed, Some(MemoryId::new("1")))] {
        renew(&ann, grant).await?;
        release(&ann, grant, identity).await?;
        let (claim, _) = grant;
        require_quarantine(&bob, &claim.key).await?;
    }
    let Some(earlier) = renew(&ann, &outdated).await? else {
        return Ok(());
    };
    lab.forget().await?;
    renew(&ann, &outdated).await?;
    release(&ann, &outdated, Some(earlier)).await?;
    let (claim, _) = &outdated;
    require_quarantine(&bob, &claim.key).await
}

pub(super) async fn a_release_with_the_identity_hands_off(lab: &Locks) -> Verdict {
    let ann = lab.client("ann").await?;
    let bob = lab.client("bob").await?;
    let key = Key::new("k");
    let grant = ann.take(&key, lab.long()).await?;
    lab.forget().await?;
    let Some(identity) = renew(&ann, &grant).await? else {
        return Ok(());
    };
    release(&ann, &grant, Some(identity)).await?;
    let (_, released_token) = grant;
    let (_, token) = bob.take(&key, lab.long()).await?;
    require_increase("a handoff during a quarantine", released_token, token)?;
    require_quarantine(&bob, &Key::new("other")).await
}

pub(super) async fn a_handoff_ends_with_its_identity(lab: &Locks) -> Verdict {
    let ann = lab.client("ann").await?;
    let bob = lab.client("bob").await?;
    let key = Key::new("k");
    let grant = ann.take(&key, lab.long()).await?;
    lab.forget().await?;
    let Some(identity) = renew(&ann, &grant).await? else {
        return Ok(());
    };
    release(&ann, &grant, Some(identity)).await?;
    lab.mark().await?;
    // The failover loses this grant, and brings back the record of the handoff.
    let claim = ann.claim(&key, lab.long());
    drop(lab.within("acquire", ann.backend.acquire(&claim)).await?);
    lab.roll_back().await?;
    require_quarantine(&bob, &key).await
}
