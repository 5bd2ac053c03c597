//! Batched renewals and polls: D4 and D5.

mod load;

use coordinator_core::{Acquisition, Claim, ErrorKind, FencingToken, Renewal};
use coordinator_harness::redis::fresh_space;
use futures_util::future::join_all;
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::redis::LONG;
use crate::redis::fixture::{
    Locks, ask, claim, exists, grant, key, lease_key, locks, trusting, until,
};

async fn grant_many(locks: &Locks, leases: usize) -> Vec<(Claim, FencingToken)> {
    let grants = (0..leases).map(async |number| {
        let claim = claim(&number.to_string(), 1, LONG);
        let token = grant(locks, &claim).await;
        (claim, token)
    });
    join_all(grants).await
}

/// D4.
#[tokio::test]
async fn each_renewal_in_a_batch_gets_its_own_result() {
    let Some(space) = fresh_space() else { return };
    let locks = locks(trusting(&space)).await;
    let grants = grant_many(&locks, 50).await;
    ask(&space, &["SET", &lease_key(&space, "30"), "wrong type"]);
    ask(&space, &["DEL", &lease_key(&space, "40")]);
    let renewals = grants.iter().map(|(claim, token)| locks.renew(claim, *token));
    for (number, renewal) in join_all(renewals).await.into_iter().enumerate() {
        let expected = match number {
            30 => Err(ErrorKind::Rejected),
            40 => Ok(Renewal::Lost),
            _ => Ok(Renewal::Renewed),
        };
        assert_eq!(renewal.map_err(|error| error.kind()), expected, "{number}");
    }
}

/// D5.
#[tokio::test]
async fn batched_acquires_report_each_holder_and_take_a_lease_that_was_freed_silently() {
    let Some(space) = fresh_space() else { return };
    let locks = locks(trusting(&space)).await;
    let grants = grant_many(&locks, 30).await;
    let standbys = (0..grants.len()).map(|number| claim(&number.to_string(), 2, LONG));
    let (standbys, mut waits): (Vec<_>, _) = (standbys.collect(), JoinSet::new());
    for standby in &standbys {
        let queue = key(&space, &format!("line:{}", standby.key));
        let (locks, standby) = (locks.clone(), standby.clone());
        waits.spawn(async move { locks.wait_turn(&standby).await });
        until("the standby is queued", async || exists(&space, &queue)).await;
    }
    ask(&space, &["HSET", &lease_key(&space, "20"), "released", "1"]);
    let replies = join_all(standbys.iter().map(|standby| locks.acquire(standby)));
    let replies = timeout(LONG, replies).await.expect("the replies");
    for (number, (reply, (_, token))) in replies.into_iter().zip(grants).enumerate() {
        match reply.expect("a reply") {
            Acquisition::Granted(_) => assert_eq!(number, 20),
            Acquisition::HeldBy(holder) => assert!(number != 20 && holder.token == token),
        }
    }
}
