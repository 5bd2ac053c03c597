//! Servers that restart, with and without their data.

use coordinator_harness::Redis;
use coordinator_harness::process::now;

use super::campaigning;
use crate::common::elections::campaigning_with;
use crate::kit::{
    MEMORY, RESTART_TTL, Sandbox, Tested, first_of, holds, ms, one_at_a_time, wanted_clients,
};

/// The namespace's longest ttl, and so its quarantine.
const LONGEST: &str = "2";

/// E7, I1, I2, I6: the server restarts with all its data, after an orderly stop and after a crash. No member exits, and
/// a leader that still trusts its lease keeps leading.
#[tokio::test]
async fn e7_after_each_restart_of_a_server_that_remembers_one_leads_and_nobody_has_ended() -> Tested
{
    for (server, sandbox) in Sandbox::each_on(MEMORY).await? {
        let sandbox = sandbox.with("max_ttl_seconds", LONGEST);
        let mut members = campaigning(&sandbox, &["a", "b", "c"]).await?;
        for how in ["orderly", "crash"] {
            if how == "orderly" {
                server.stop().await?;
                server.start_again().await?;
            } else {
                server.restart().await?;
            }
            for member in &mut members {
                member.listen(ms(700)).await;
            }
        }
        members[0].listen(ms(2_500)).await;
        let all = holds(&mut members, "x").await;
        println!(
            "E7 holds in two restarts with memory, {sandbox}: {}",
            all.len()
        );
        one_at_a_time(&all, 1);
        assert!(all.last().is_some_and(|hold| hold.to > now()), "{all:#?}");
        for member in &mut members {
            member.quit().await?;
        }
    }
    Ok(())
}

/// E7, E20, I2, I6, K1: the server comes back empty. The leader registers itself again under its old
/// number and leads on; when it is killed, nobody leads before the quarantine has passed, and the
/// numbers rise.
#[tokio::test]
async fn e20_a_server_that_comes_back_empty_costs_no_term_and_grants_nothing_in_quarantine()
-> Tested {
    for (server, sandbox) in Sandbox::each_on(&[]).await? {
        let sandbox = sandbox.max_ttl(RESTART_TTL);
        let mut members =
            campaigning_with(&sandbox, &["a", "b", "c"].map(|name| (name, RESTART_TTL))).await?;
        for _ in 0..2 {
            let down = now();
            server.restart().await?;
            let away = now().saturating_sub(down);
            // Until the quarantine has passed.
            members[0].listen(RESTART_TTL + ms(1_000)).await;
            let lost = members[0].count("lost x").await;
            assert_eq!(
                lost, 0,
                "the server was away for {away:?}, and the ttl is {RESTART_TTL:?}"
            );
        }
        let down = now();
        server.crash().await?;
        members[0].kill()?;
        server.start_again().await?;
        let away = now().saturating_sub(down);
        let (_, elected) = first_of(&mut members[1..], "elected x").await?;
        let took = elected.at.saturating_sub(down);
        println!("E20 empty server to next, with a longest ttl of 3 s, {sandbox}: {took:?}");
        assert!(took >= RESTART_TTL, "no quarantine: {took:?}");
        assert!(took < away + RESTART_TTL + ms(2_500), "{took:?}");
        for member in &mut members[1..] {
            member.listen(ms(300)).await;
        }
        one_at_a_time(&holds(&mut members, "x").await, 2);
        for member in &mut members[1..] {
            member.quit().await?;
        }
    }
    Ok(())
}

/// E20, I2: `FLUSHALL` has the same effect as a restart without data.
#[tokio::test]
async fn e20_a_flush_costs_no_term_and_grants_nothing_in_quarantine() -> Tested {
    for (server, sandbox) in Sandbox::each_on(&[]).await? {
        let sandbox = sandbox.max_ttl(RESTART_TTL);
        let mut members =
            campaigning_with(&sandbox, &["a", "b"].map(|name| (name, RESTART_TTL))).await?;
        server.ask(&["FLUSHALL"]).await?;
        members[0].listen(RESTART_TTL + ms(1_000)).await;
        assert_eq!(members[0].count("lost x").await, 0, "it leads on");
        members[0].kill()?;
        let down = now();
        server.ask(&["FLUSHALL"]).await?;
        let elected = members[1].until("elected x").await?;
        let took = elected.at.saturating_sub(down);
        println!("E20 flush to next, with a longest ttl of 3 s, {sandbox}: {took:?}");
        assert!(took >= RESTART_TTL, "no quarantine: {took:?}");
        members[1].listen(ms(300)).await;
        one_at_a_time(&holds(&mut members, "x").await, 2);
    }
    Ok(())
}

/// I5: a user who accepts the risk gets grants at once on an empty server.
#[tokio::test]
async fn i5_an_empty_server_is_waited_for_unless_it_is_to_be_trusted() -> Tested {
    for client in wanted_clients() {
        for trusted in [false, true] {
            let Some(server) = Redis::start(&[]).await? else {
                return Ok(());
            };
            let sandbox = Sandbox::on(client, &server).with("max_ttl_seconds", LONGEST);
            let sandbox = if trusted {
                sandbox.with("trust_empty_store", "true")
            } else {
                sandbox
            };
            let began = now();
            let mut members = campaigning(&sandbox, &["a"]).await?;
            let took = now().saturating_sub(began);
            println!("I5 new server to leader, {client}, trusted {trusted}: {took:?}");
            assert_eq!(took < ms(2_000), trusted, "{took:?}");
            members[0].quit().await?;
        }
    }
    Ok(())
}

/// I6: a server that keeps restarting without data grants nothing, and no member exits because of it.
#[tokio::test]
async fn i6_a_server_that_restarts_faster_than_its_quarantine_grants_nothing() -> Tested {
    for (server, sandbox) in Sandbox::each_on(&[]).await? {
        let sandbox = sandbox.max_ttl(RESTART_TTL);
        let mut members =
            campaigning_with(&sandbox, &["a", "b"].map(|name| (name, RESTART_TTL))).await?;
        members[0].kill()?;
        for _ in 0..5 {
            server.restart().await?;
            members[1].listen(ms(1_200)).await;
        }
        assert_eq!(members[1].count("elected x").await, 0);
        members[1].until("elected x").await?;
        one_at_a_time(&holds(&mut members, "x").await, 2);
        members[1].quit().await?;
    }
    Ok(())
}
