//! Suspended processes and stalled work.

use coordinator_harness::process::now;

use super::kit::{
    Hold, LONG_TTL, Member, Sandbox, Store as _, Tested, holds, ms, one_at_a_time, until_holds,
    until_one_leads,
};
use super::{KEPT_TTL, TTL, b_leads_on, campaigning_with, until_deposed};

/// E12: a follower that was suspended for longer than a TTL does not seize leadership when it
/// resumes.
#[tokio::test]
async fn e12_a_suspended_follower_does_not_seize_leadership() -> Tested {
    for sandbox in Sandbox::each_kind_of_lease() {
        let mut members = campaigning_with(&sandbox, &[("a", KEPT_TTL), ("b", TTL)]).await?;
        Sandbox::suspend(&mut members[1])?;
        members[0].listen(KEPT_TTL + ms(200)).await;
        members[1].resume()?;
        // Wait long enough for the leader to renew its lease, which would reveal any takeover.
        until_one_leads(&mut members, now() + KEPT_TTL).await?;
        let all = holds(&mut members, "x").await;
        one_at_a_time(&all, 1);
        // A lease may expire on a busy machine, but it must not be lost for any other reason.
        let mut causes = all.iter().filter_map(|hold| hold.lost.as_deref());
        assert!(causes.all(|cause| cause == "expired"), "{sandbox}: {all:#?}");
    }
    Ok(())
}

/// E12: a leader that was suspended for longer than its TTL is replaced, and does not act when it
/// resumes.
#[tokio::test]
async fn e12_a_suspended_leader_does_not_resume_its_work() -> Tested {
    for sandbox in Sandbox::each_kind_of_lease() {
        let mut members = campaigning_with(&sandbox, &[("a", TTL), ("b", LONG_TTL)]).await?;
        let stopped = Sandbox::suspend(&mut members[0])?;
        let elected = members[1].until("elected x").await?;
        let took = elected.at.saturating_sub(stopped);
        println!("E12 failover after SIGSTOP, {sandbox}: {took:?}");
        members[0].resume()?;
        until_deposed(&mut members[0]).await?;
        members[1].listen(TTL).await;
        b_leads_on(&holds(&mut members, "x").await);
    }
    Ok(())
}

/// E21, W3: if the work makes no progress, the term ends at the stall limit even though renewals
/// would succeed.
#[tokio::test]
async fn e21_a_stuck_leader_is_replaced() -> Tested {
    for sandbox in Sandbox::each() {
        let (ttl, limit) = (KEPT_TTL, ms(1_000));
        let healthy = format!("lead x ttl={} stall={}", ttl.as_millis(), limit.as_millis());
        let stuck = format!("{healthy} cool=3000 stuck=1");
        let started = now();
        let mut members = vec![Member::start("a", &sandbox.url(), LONG_TTL, &[stuck.as_str()])?];
        let began = members[0].until("elected x").await?;
        members.push(Member::start("b", &sandbox.url(), LONG_TTL, &[healthy.as_str()])?);
        let lost = members[0].until("lost x").await?;
        assert!(lost.text.ends_with("stalled"), "{}", lost.text);
        let took = lost.at.saturating_sub(began.at);
        println!("E21 stuck leader with stall limit {limit:?} led for {took:?}, {sandbox}");
        assert!(lost.at >= started + limit, "{took:?}");
        // A trust window can only extend this far if the lease was renewed after the stall limit.
        let outlasts = |hold: &Hold| hold.trusted_until > hold.from + limit + ttl;
        let all = until_holds(&mut members, "x", |all| all.iter().any(outlasts)).await?;
        let mut renewed = all.iter().filter(|hold| outlasts(hold));
        assert!(renewed.all(|hold| hold.member == "b"), "stuck work was renewed: {all:#?}");
        one_at_a_time(&all, 2);
    }
    Ok(())
}
