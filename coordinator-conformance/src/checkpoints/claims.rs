//! Checks how shards are claimed and fenced.

use super::client::{Checkpoints, SaveRequest, load_fenced, loaded, save_fenced};
use crate::join::join_all;
use crate::report::Verdict;
use crate::second_process::{SecondProcess, is_second, serve};

pub(super) async fn a_saved_position_is_loaded(lab: &Checkpoints) -> Verdict {
    let old = lab.worker().await?;
    let new = lab.worker().await?;
    old.load_is(5, loaded(None), "nothing has been saved").await?;
    old.saved(5, 1, "page 1").await?;
    old.saved(5, 2, "page 2").await?;
    old.load_is(5, loaded(Some("page 2")), "this position was saved last").await?;
    new.load_is(6, loaded(Some("page 2")), "an older owner saved it").await?;
    new.saved(6, 1, "page 3").await?;
    old.load_is(9, loaded(Some("page 3")), "another owner saved it").await
}

pub(super) async fn loading_shuts_out_older_owners(lab: &Checkpoints) -> Verdict {
    let old = lab.worker().await?;
    let new = lab.worker().await?;
    old.load_is(5, loaded(None), "nothing has been saved").await?;
    old.saved(5, 1, "page 1").await?;
    new.load_is(6, loaded(Some("page 1")), "an older owner saved it").await?;
    // The new owner hasn't saved anything yet, but loading the shard is enough to fence out the old
    // owner.
    let late = SaveRequest { token: 5, number: 2, position: "page 2" };
    old.save_is(late, save_fenced(Some(6)), "the shard was loaded with a higher token").await?;
    old.load_is(5, load_fenced(6), "the shard was loaded with a higher token").await?;
    new.load_is(6, loaded(Some("page 1")), "nothing has changed since").await?;
    new.saved(6, 1, "page 3").await?;
    old.save_is(late, save_fenced(Some(6)), "a position was saved with a higher token").await?;
    new.load_is(6, loaded(Some("page 3")), "this position was saved last").await
}

pub(super) async fn of_many_claims_the_highest_stays(lab: &Checkpoints) -> Verdict {
    let mut workers = Vec::new();
    for _ in 0..8 {
        workers.push(lab.worker().await?);
    }
    for round in 0..5 {
        // The workers get this round's eight tokens in a shuffled order.
        let tokens = (0..).map(|number| round * 100 + (number * 5) % 8 + 1);
        let loads = workers.iter().zip(tokens).map(|(worker, token)| worker.load(token));
        join_all(loads).await.into_iter().collect::<Result<Vec<_>, _>>()?;
        let highest = round * 100 + 8;
        let late = SaveRequest { token: highest - 1, number: 1, position: "lower token" };
        let fenced = save_fenced(Some(highest));
        workers[0].save_is(late, fenced, "the shard was loaded with a higher token").await?;
        workers[1].saved(highest, 1, "highest token").await?;
    }
    Ok(())
}

pub(super) async fn a_store_that_forgot_refuses_its_old_owners(lab: &Checkpoints) -> Verdict {
    let worker = lab.worker().await?;
    worker.load_is(5, loaded(None), "nothing has been saved").await?;
    worker.saved(5, 1, "page 1").await?;
    lab.forget().await?;
    let unclaimed = SaveRequest { token: 5, number: 2, position: "page 2" };
    worker.save_is(unclaimed, save_fenced(None), "the store lost the claim").await?;
    worker.load_is(5, loaded(None), "the store lost the position").await?;
    worker.saved(5, 2, "page 2").await
}

pub(super) async fn two_processes_share_their_fences(lab: &Checkpoints) -> Verdict {
    let worker = lab.worker().await?;
    if is_second() {
        return serve(async |_, token| {
            worker.load_is(token, loaded(Some("first")), "the first process saved it").await?;
            Ok(None)
        })
        .await;
    }
    SecondProcess::with(lab, async |second| {
        worker.load_is(10, loaded(None), "the shard is new").await?;
        worker.saved(10, 1, "first").await?;
        second.submit("load", 11).await?;
        let save = SaveRequest { token: 10, number: 2, position: "late" };
        worker.save_is(save, save_fenced(Some(11)), "a second process loaded the shard").await
    })
    .await
}
