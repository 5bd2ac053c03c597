//! Checks the effects of a save.

use coordinator_core::Save;

use super::client::{Checkpoints, SaveRequest, load_fenced, loaded, save_fenced};
use crate::report::Verdict;

pub(super) async fn a_refused_save_changes_nothing(lab: &Checkpoints) -> Verdict {
    let old = lab.worker().await?;
    let new = lab.worker().await?;
    old.load(5).await?;
    new.load(6).await?;
    new.saved(6, 3, "page 3").await?;
    for number in [1, 3, 4, 1_000] {
        let late = SaveRequest { token: 5, number, position: "page 9" };
        old.save_is(late, save_fenced(Some(6)), "a position was saved with a higher token").await?;
        new.load_is(6, loaded(Some("page 3")), "a fenced save changes nothing").await?;
    }
    new.saved(6, 4, "page 4").await
}

pub(super) async fn a_late_duplicate_moves_nothing_back(lab: &Checkpoints) -> Verdict {
    let worker = lab.worker().await?;
    worker.load(5).await?;
    worker.saved(5, 1, "page 1").await?;
    worker.saved(5, 3, "page 3").await?;
    worker.saved(5, 3, "page 3").await?;
    for late in [
        SaveRequest { token: 5, number: 1, position: "page 1" },
        SaveRequest { token: 5, number: 2, position: "page 2" },
        SaveRequest { token: 5, number: 3, position: "page 1" },
    ] {
        worker.save_is(late, Save::Superseded, "a later save is stored").await?;
    }
    worker.saved(5, 3, "page 3").await?;
    worker.load_is(6, loaded(Some("page 3")), "late duplicates change nothing").await
}

pub(super) async fn each_token_counts_anew(lab: &Checkpoints) -> Verdict {
    let worker = lab.worker().await?;
    worker.load(5).await?;
    worker.saved(5, 40, "page 40").await?;
    worker.load(6).await?;
    worker.saved(6, 1, "page 41").await?;
    let save = SaveRequest { token: 6, number: 1, position: "page 40" };
    worker.save_is(save, Save::Superseded, "another position is stored under that number").await?;
    worker.saved(6, 2, "page 42").await?;
    worker.load_is(7, loaded(Some("page 42")), "this position was saved last").await
}

pub(super) async fn loading_again_does_not_count_anew(lab: &Checkpoints) -> Verdict {
    let worker = lab.worker().await?;
    worker.load(5).await?;
    worker.saved(5, 2, "page 2").await?;
    worker.load_is(5, loaded(Some("page 2")), "this position was saved last").await?;
    let late = SaveRequest { token: 5, number: 1, position: "page 1" };
    worker.save_is(late, Save::Superseded, "a later save is stored").await?;
    worker.load_is(5, loaded(Some("page 2")), "a late duplicate changes nothing").await
}

pub(super) async fn a_save_above_the_fence_claims(lab: &Checkpoints) -> Verdict {
    let old = lab.worker().await?;
    let new = lab.worker().await?;
    old.load(5).await?;
    old.saved(5, 7, "page 1").await?;
    new.saved(6, 1, "page 2").await?;
    let save = SaveRequest { token: 5, number: 8, position: "page 1" };
    old.save_is(save, save_fenced(Some(6)), "a position was saved with a higher token").await?;
    old.load_is(5, load_fenced(6), "a position was saved with a higher token").await?;
    new.load_is(6, loaded(Some("page 2")), "this position was saved last").await
}

pub(super) async fn a_save_without_any_claim_is_refused(lab: &Checkpoints) -> Verdict {
    let worker = lab.worker().await?;
    for token in [9, 5] {
        let unclaimed = SaveRequest { token, number: 1, position: "page 1" };
        worker.save_is(unclaimed, save_fenced(None), "the shard has never been claimed").await?;
    }
    // The failed save did not claim the shard, so a lower token still can.
    worker.load_is(5, loaded(None), "nothing has been saved").await?;
    worker.saved(5, 1, "page 1").await
}
