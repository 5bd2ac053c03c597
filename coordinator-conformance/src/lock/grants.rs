//! Checks mutual exclusion and lease duration.

use std::time::Duration;

use coordinator_core::{Acquisition, FencingToken, Key, Renewal};
use tokio::time::Instant;

use super::client::{Client, Locks};
use crate::join::join_all;
use crate::lab::{Observation, SHORT, observed_within, until};
use crate::process::Process;
use crate::report::{Stop, Verdict, require_eq, violation};
use crate::timing::{lasts, outlasts_runtime};

const CONTENDERS: usize = 10;

pub(super) async fn of_many_claims_at_once_one_is_granted(lab: &Locks) -> Verdict {
    let mut clients = Vec::new();
    for number in 0..CONTENDERS {
        clients.push(lab.client(&format!("member-{number}")).await?);
    }
    for round in 0..5 {
        let key = Key::new(format!("crowd-{round}"));
        let acquires = clients.iter().map(|client| async {
            let claim = client.claim(&key, lab.long());
            client.acquire(&claim).await
        });
        require_one_winner(&clients, join_all(acquires).await)?;
    }
    Ok(())
}

fn require_one_winner(
    clients: &[Client<'_>],
    responses: Vec<Result<Acquisition, Stop>>,
) -> Verdict {
    let responses = responses.into_iter().collect::<Result<Vec<_>, _>>()?;
    let grants: Vec<_> = clients
        .iter()
        .zip(&responses)
        .filter_map(|(client, response)| match response {
            Acquisition::Granted(token) => Some((client, *token)),
            Acquisition::HeldBy(_) => None,
        })
        .collect();
    let &[(winner, token)] = grants.as_slice() else {
        let grants: Vec<_> = grants.iter().map(|(client, token)| (&client.owner, token)).collect();
        return Err(violation("exactly one grant among concurrent claims", grants));
    };
    for response in &responses {
        if let Acquisition::HeldBy(holder) = response {
            let reported = (&holder.owner, holder.instance, holder.token);
            require_eq("the holder", &reported, &(&winner.owner, winner.instance, token))?;
        }
    }
    Ok(())
}

pub(super) async fn a_rival_is_refused_and_told_who_holds(lab: &Locks) -> Verdict {
    let ann = lab.client("ann").await?;
    let bob = lab.client("bob").await?;
    let key = Key::new("k");
    let (claim, token) = ann.take(&key, lab.long()).await?;
    for _ in 0..3 {
        let reported = bob.refused(&key, "another client holds it").await?;
        let reported = (reported.owner, reported.instance, reported.token);
        let holder = (ann.owner.clone(), ann.instance, token);
        require_eq("the holder reported to another client", &reported, &holder)?;
    }
    let reported = ann.refused(&key, "the same client holds it under an earlier claim").await?;
    require_eq("the earlier claim's token", &reported.token, &token)?;
    ann.release_held(&claim, token).await
}

pub(super) async fn a_grant_lasts_its_whole_ttl(lab: &Locks) -> Verdict {
    let ann = &lab.client("ann").await?;
    let bob = &lab.client("bob").await?;
    lab.timed(|ttl, key| {
        Box::pin(async move {
            let key = Key::new(key);
            let sent_at = Instant::now();
            let (_claim, token) = ann.take(&key, ttl).await?;
            still_held(bob, &key, sent_at, ttl, token).await
        })
    })
    .await
}

/// Requires that `rival` cannot acquire the key until the TTL expires. The TTL started at some
/// point between `from` and now.
pub(super) async fn still_held(
    rival: &Client<'_>,
    key: &Key,
    from: Instant,
    ttl: Duration,
    token: FencingToken,
) -> Result<Observation, Stop> {
    let what = format!("`acquire` and `holder` to report {key} as held with token {token}");
    lasts(&what, from, ttl, async || {
        let claim = rival.claim(key, ttl);
        let (response, holder) = tokio::try_join!(rival.acquire(&claim), rival.holder(key))?;
        let held = matches!(&response, Acquisition::HeldBy(reported) if reported.token == token)
            && holder.as_ref().is_some_and(|holder| holder.token == token);
        Ok((!held).then(|| format!("{response:?} and {holder:?}")))
    })
    .await
}

pub(super) async fn a_renewal_lasts_a_whole_ttl(lab: &Locks) -> Verdict {
    let ann = &lab.client("ann").await?;
    let bob = &lab.client("bob").await?;
    lab.timed(|ttl, key| {
        Box::pin(async move {
            let key = Key::new(key);
            let mut sent_at = Instant::now();
            let (claim, token) = ann.take(&key, ttl).await?;
            for _ in 0..2 {
                until(sent_at, ttl / 2).await;
                let renewed_at = Instant::now();
                let renewal = ann.renew(&claim, token).await?;
                if observed_within(sent_at, ttl) == Observation::TooLate {
                    return Ok(Observation::TooLate);
                }
                let what =
                    format!("`renew` of {key} (the lease must last the whole TTL of {ttl:?})");
                require_eq(&what, &renewal, &Renewal::Renewed)?;
                sent_at = renewed_at;
            }
            still_held(bob, &key, sent_at, ttl, token).await
        })
    })
    .await
}

/// Simulates `main` returning while another thread keeps working and holds its guard.
pub(super) async fn a_lease_outlives_the_runtime_of_its_holder(lab: &Locks) -> Verdict {
    let bob = &lab.client("bob").await?;
    lab.timed(|ttl, key| {
        Box::pin(async move {
            let key = Key::new(key);
            let ttl = lab.with_time_for_shutdown(ttl);
            let process = Process::start()?;
            let ann = process.run(lab.client("ann")).await?;
            let sent_at = Instant::now();
            process.run(ann.take(&key, ttl)).await?;
            process.end().await?;
            let claim = bob.claim(&key, lab.long());
            let what = format!("ann to hold {key}");
            let observation = outlasts_runtime(&what, sent_at, ttl, async || {
                Ok(match bob.acquire(&claim).await? {
                    Acquisition::HeldBy(_) => None,
                    granted @ Acquisition::Granted(_) => Some(format!("{granted:?}")),
                })
            })
            .await?;
            drop(ann);
            // Use the same claim because its last request may have been granted.
            let what = format!("expired key {key} to be granted");
            lab.eventually(&what, Duration::ZERO, async || {
                Ok(matches!(bob.acquire(&claim).await?, Acquisition::Granted(_)))
            })
            .await?;
            Ok(observation)
        })
    })
    .await
}

pub(super) async fn a_silent_holder_loses_its_lease(lab: &Locks) -> Verdict {
    let ann = lab.client("ann").await?;
    let bob = lab.client("bob").await?;
    let key = Key::new("k");
    ann.take(&key, SHORT).await?;
    lab.eventually("`holder` to report no holder", SHORT, async || {
        Ok(bob.holder(&key).await?.is_none())
    })
    .await?;
    let claim = bob.claim(&key, lab.long());
    bob.granted(&claim).await?;
    Ok(())
}
