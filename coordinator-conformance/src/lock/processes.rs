//! Checks leases across two processes.

use std::time::Duration;

use coordinator_core::{Acquisition, FencingToken, Key};
use tokio::time::Instant;

use super::client::Locks;
use super::grants::still_held;
use super::tokens::require_increase;
use crate::report::{Verdict, require_eq, violation};
use crate::second_process::{SecondProcess, is_second, millis, serve};

pub(super) async fn two_processes_share_their_leases(lab: &Locks) -> Verdict {
    if is_second() {
        let bob = lab.client("bob").await?;
        return serve(async |key, ttl| {
            let claim = bob.claim(&Key::new(key), Duration::from_millis(ttl));
            Ok(match bob.acquire(&claim).await? {
                Acquisition::Granted(token) => Some(token.get()),
                Acquisition::HeldBy(_) => None,
            })
        })
        .await;
    }
    let ann = &lab.client("ann").await?;
    let key = Key::new("k");
    // Start the clock early, in case it is process-local and initialized on first use.
    ann.take(&Key::new("early"), lab.long()).await?;
    SecondProcess::with(lab, async |bob| {
        let take = &async |key: &str, ttl| {
            let token = bob.submit(key, millis(ttl)).await?.map(FencingToken::new);
            let what = format!("the free key {key} to be granted to the second process");
            token.ok_or_else(|| violation(what, "HeldBy"))
        };
        let (claim, token) = ann.take(&key, lab.long()).await?;
        let rival = bob.submit("k", millis(lab.long())).await?;
        require_eq("the second process's token for k (held by the first process)", &rival, &None)?;
        ann.release_held(&claim, token).await?;
        require_increase("a request from a second process", token, take("k", lab.long()).await?)?;
        lab.timed(|ttl, key| {
            Box::pin(async move {
                let sent_at = Instant::now();
                let token = take(&key, ttl).await?;
                still_held(ann, &Key::new(key), sent_at, ttl, token).await
            })
        })
        .await
    })
    .await
}
