//! Checks the preconditions for a swap.

use coordinator_core::{Epoch, FencingToken, PlannerFence, Swapped};

use super::client::Plans;
use crate::join::join_all;
use crate::report::{Verdict, require, require_eq, violation};

pub(super) async fn a_swap_replaces_only_what_is_expected(lab: &Plans) -> Verdict {
    let planner = lab.planner().await?;
    let other = lab.planner().await?;
    require_eq("the document of a new keyspace", &planner.load().await?, &None)?;
    let early = planner.request(Some(Epoch::new(1)), "too early");
    let none = Swapped::Conflict { found: None };
    planner.refused(&early, none, "there is no document yet").await?;
    let first = planner.put(None, "first").await?;
    let found = Swapped::Conflict { found: Some(first) };
    let wrong_epochs = [None, Some(Epoch::new(first.get() - 1)), Some(Epoch::new(first.get() + 1))];
    for expected in wrong_epochs {
        let swap = other.request(expected, "wrong epoch");
        let why = format!("it expects {expected:?}, but the epoch is {first}");
        other.refused(&swap, found.clone(), &why).await?;
    }
    let second = other.put(Some(first), "second").await?;
    let found = Swapped::Conflict { found: Some(second) };
    let late = planner.request(Some(first), "late");
    planner.refused(&late, found, "the expected document was replaced").await?;
    let document = planner.load().await?.map(|stored| (stored.epoch, stored.document.to_vec()));
    require_eq("the stored document", &document, &Some((second, b"second".to_vec())))
}

pub(super) async fn of_many_swaps_at_once_one_is_stored(lab: &Plans) -> Verdict {
    let mut planners = Vec::new();
    for _ in 0..8 {
        planners.push(lab.planner().await?);
    }
    let mut expected = None;
    for _ in 0..5 {
        let swaps = planners
            .iter()
            .map(|planner| async move { planner.submit(&planner.request(expected, "mine")).await });
        let responses = join_all(swaps).await.into_iter().collect::<Result<Vec<_>, _>>()?;
        let stored: Vec<_> = responses
            .iter()
            .filter_map(|response| match response {
                Swapped::Stored(epoch) => Some(*epoch),
                Swapped::Conflict { .. } | Swapped::Fenced { .. } | Swapped::NotEnded(_) => None,
            })
            .collect();
        let &[epoch] = stored.as_slice() else {
            return Err(violation("exactly one concurrent swap to succeed", stored));
        };
        let conflicts = responses
            .iter()
            .filter(|response| matches!(response, Swapped::Conflict { .. }))
            .count();
        require(conflicts == planners.len() - 1, "`Conflict` for all others", responses)?;
        expected = Some(epoch);
    }
    Ok(())
}

pub(super) async fn a_lower_planner_is_fenced(lab: &Plans) -> Verdict {
    let mut old = lab.planner().await?;
    let mut new = lab.planner().await?;
    old.token = FencingToken::new(10);
    new.token = FencingToken::new(20);
    let first = old.put(None, "first").await?;
    new.lead(20).await?;
    let fenced_by = |token| Swapped::Fenced { by: FencingToken::new(token) };
    let late = old.request(Some(first), "from an old planner");
    old.refused(&late, fenced_by(20), "a planner with a higher token has taken over").await?;
    let reported = old.lead(19).await?;
    let wanted = PlannerFence::Fenced { by: FencingToken::new(20) };
    require_eq("`lead` with a lower token", &reported, &wanted)?;

    // Calling `lead` again with the same token succeeds.
    let led = new.lead(20).await?;
    require(matches!(led, PlannerFence::Led(_)), "`Led` again for the same token", led)?;
    let second = new.put(Some(first), "second").await?;

    // A successful swap also updates the stored planner token.
    new.token = FencingToken::new(30);
    let third = new.put(Some(second), "third").await?;
    old.token = FencingToken::new(29);
    let late = old.request(Some(third), "from an old planner");
    old.refused(&late, fenced_by(30), "a planner with a higher token has swapped").await?;
    let reported = old.lead(29).await?;
    let wanted = PlannerFence::Fenced { by: FencingToken::new(30) };
    require_eq("`lead` with a lower token", &reported, &wanted)
}
