//! Checks of membership across two processes.

use std::time::Duration;

use coordinator_core::{Incarnation, Joined, MemberId};
use tokio::time::Instant;

use super::client::Members;
use super::lives::still_live;
use crate::report::{Verdict, broken, require_eq};
use crate::second_process::{SecondProcess, is_second, millis, serve};

pub(super) async fn two_processes_share_their_members(lab: &Members) -> Verdict {
    let fleet = &lab.fleet().await?;
    if is_second() {
        return serve(async |id, ttl| {
            let join = fleet.request(id, Duration::from_millis(ttl));
            Ok(match fleet.ask_join(&join).await? {
                Joined::Member { incarnation, .. } => Some(incarnation.get()),
                Joined::Taken(_) => None,
            })
        })
        .await;
    }
    // A process-local clock may start only with the first request.
    fleet.join("early", lab.long()).await?;
    SecondProcess::with(lab, async |second| {
        fleet.join("ann", lab.long()).await?;
        let rival = second.ask("ann", millis(lab.long())).await?;
        require_eq(
            "the second process's incarnation of ann, who is live in the first",
            &rival,
            &None,
        )?;
        lab.timed(|ttl, id| {
            Box::pin(async move {
                let asked = Instant::now();
                let Some(number) = second.ask(&id, millis(ttl)).await? else {
                    let what = format!("the second process to join under the free name {id}");
                    return Err(broken(what, "Taken"));
                };
                let membership = (&MemberId::new(id), Incarnation::new(number));
                still_live(fleet, membership, asked, ttl).await
            })
        })
        .await
    })
    .await
}
