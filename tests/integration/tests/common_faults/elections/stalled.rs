//! Suspended processes and stalled work.

use super::{CUT_OFF, KEPT_TTL, TTL, campaigning_with};
use crate::kit::{Member, Sandbox, Store as _, Tested, holds, ms, one_at_a_time};

/// E12: a follower that was suspended for longer than a ttl does not seize leadership when it resumes.
#[tokio::test]
async fn e12_a_follower_that_stood_still_does_not_usurp() -> Tested {
    for sandbox in Sandbox::each_kind_of_lease() {
        let mut members = campaigning_with(&sandbox, &[("a", KEPT_TTL), ("b", TTL)]).await?;
        members[1].suspend()?;
        members[0].listen(KEPT_TTL + ms(200)).await;
        members[1].resume()?;
        members[0].listen(TTL * 2).await;
        assert_eq!(members[0].count("lost x").await, 0, "{sandbox}");
        assert_eq!(members[1].count("elected x").await, 0, "{sandbox}");
    }
    Ok(())
}

/// E12: a leader that was suspended for longer than its ttl is replaced, and does not act when it resumes.
#[tokio::test]
async fn e12_a_leader_that_stood_still_acts_no_more() -> Tested {
    for sandbox in Sandbox::each_kind_of_lease() {
        let mut members = campaigning_with(&sandbox, &[("a", TTL), ("b", KEPT_TTL)]).await?;
        let stopped = members[0].suspend()?;
        let elected = members[1].until("elected x").await?;
        let took = elected.at.saturating_sub(stopped);
        println!("E12 suspended to next, {sandbox}: {took:?}");
        assert!(took < CUT_OFF, "{took:?}");
        members[1].listen(TTL).await;
        members[0].resume()?;
        members[0].until("lost x").await?;
        members[1].listen(TTL).await;
        let all = holds(&mut members, "x").await;
        one_at_a_time(&all, 2);
        assert_eq!((all.len(), all[1].lost.as_ref()), (2, None), "{all:#?}");
    }
    Ok(())
}

/// E21, W3: renewals would succeed, but the work makes no progress: the term ends at its limit.
#[tokio::test]
async fn e21_a_leader_whose_work_is_stuck_is_relieved() -> Tested {
    for sandbox in Sandbox::each() {
        let (ttl, limit) = (KEPT_TTL, ms(1_000));
        let sound = format!("lead x ttl={} stall={}", ttl.as_millis(), limit.as_millis());
        let stuck = format!("{sound} cool=3000 stuck=1");
        let mut members = vec![Member::start("a", &sandbox.url(), ttl, &[stuck.as_str()])?];
        let began = members[0].until("elected x").await?;
        members.push(Member::start("b", &sandbox.url(), ttl, &[sound.as_str()])?);
        let lost = members[0].until("lost x").await?;
        assert!(lost.text.ends_with("stalled"), "{}", lost.text);
        let took = lost.at.saturating_sub(began.at);
        println!("E21 stuck work, with a limit of {limit:?}, led for {took:?}, {sandbox}");
        assert!(took >= limit && took < limit + ttl + ms(800), "{took:?}");
        members[1].until("elected x").await?;
        members[1].listen(limit + ttl).await;
        assert_eq!(members[1].count("lost x").await, 0, "it makes progress");
        one_at_a_time(&holds(&mut members, "x").await, 2);
    }
    Ok(())
}
