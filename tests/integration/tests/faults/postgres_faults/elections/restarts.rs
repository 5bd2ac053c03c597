//! Servers that restart and crash.

use std::time::Duration;

use coordinator_harness::process::now;
use coordinator_harness::{Postgres, Stop};
use rustix::process::{Pid, test_kill_process};
use tokio::time::{interval, timeout};

use super::TTL;
use crate::postgres_faults::kit::{
    Hold, LONG, LONG_TTL, Member, Sandbox, Sessions, Store as _, Tested, first_of, holds, ms,
    one_at_a_time, until_one_leads,
};

/// Starts three members that campaign on a private server.
async fn three(sandbox: &Sandbox, ttl: Duration) -> Tested<Vec<Member>> {
    let order = format!("lead x ttl={}", ttl.as_millis());
    let mut members = Vec::new();
    for name in ["a", "b", "c"] {
        members.push(Member::start(name, &sandbox.url(), LONG_TTL, &[order.as_str()])?);
        if name == "a" {
            members[0].until("elected x").await?;
        }
    }
    sandbox.until_waiting(2).await?;
    Ok(members)
}

/// E7: after a fast shutdown, an immediate shutdown, a crash, and an outage longer than the TTL,
/// all members survive and one of them leads.
#[tokio::test]
async fn e7_members_survive_server_restarts_and_elect_one_leader() -> Tested {
    let Some(server) = Postgres::start(&[]).await? else {
        return Ok(());
    };
    let sandbox = Sandbox::on(&server);
    let mut members = three(&sandbox, TTL).await?;
    for how in ["fast", "immediate", "crash", "long"] {
        let down = now();
        match how {
            "fast" => server.restart(Stop::Fast).await?,
            "immediate" => server.restart(Stop::Immediate).await?,
            "crash" => {
                server.crash().await?;
                server.start_again().await?;
            }
            _ => {
                server.stop(Stop::Fast).await?;
                first_of(&mut members, "lost x").await?;
                members[0].listen(TTL).await;
                server.start_again().await?;
            }
        }
        let (_, leads) = until_one_leads(&mut members, now()).await?;
        println!("E7 time to a leader after a {how} restart: {:?}", leads.saturating_sub(down));
        for member in &mut members {
            member.listen(ms(700)).await;
        }
    }
    one_at_a_time(&holds(&mut members, "x").await, 2);
    for member in &mut members {
        member.quit().await?;
    }
    Ok(())
}

/// E7, P17: a three-second outage pauses the leader, but does not end its term. The same holds for a crash and an
/// immediate stop.
#[tokio::test]
async fn e7_a_restart_within_the_ttl_only_pauses_the_leader() -> Tested {
    let Some(server) = Postgres::start(&[]).await? else {
        return Ok(());
    };
    let sandbox = Sandbox::on(&server).with_long_ttl();
    let mut members = three(&sandbox, LONG_TTL).await?;
    for how in ["fast", "immediate", "crash"] {
        // Wait for the liveness proof, so that the restart could be mistaken for the leader
        // crashing.
        let proof = Sessions::of(&sandbox).await?.proof("a").await?;
        // Suspend the leader because the server closes sessions one at a time. A running leader
        // could use its remaining session to withdraw its proof and avoid pausing (P14).
        members[0].suspend()?;
        if how == "crash" {
            server.crash().await?;
            members[0].resume()?;
        } else {
            // Shutdown waits a minute for clients that have connected but sent nothing, so resume
            // the leader as soon as its sessions close.
            let resume = async {
                timeout(LONG, until_ended(&proof)).await?;
                Tested::Ok(members[0].resume()?)
            };
            let stop = if how == "fast" { Stop::Fast } else { Stop::Immediate };
            let (stopped, resumed) = tokio::join!(server.stop(stop), resume);
            stopped?;
            resumed?;
        }
        members[0].until("paused x").await?;
        // Keep the server down for three seconds.
        members[0].listen(ms(3_000)).await;
        server.start_again().await?;
        let up = now();
        let (_, leads) = until_one_leads(&mut members, now()).await?;
        println!(
            "E7 {how}, 3 s outage: the leader resumed {:?} after the restart",
            leads.saturating_sub(up)
        );
    }
    assert_single_term(&mut members, 3).await
}

/// I1, I3: killing one backend makes the server close all sessions and reinitialize with the same
/// start time. That must not look like a client crash, and the leader keeps its term.
#[tokio::test]
async fn i1_the_leader_survives_a_server_reinitialization() -> Tested {
    let Some(server) = Postgres::start(&[]).await? else {
        return Ok(());
    };
    let sandbox = Sandbox::on(&server).with_long_ttl();
    let mut members = three(&sandbox, LONG_TTL).await?;
    for _ in 0..3 {
        let sessions = Sessions::of(&sandbox).await?;
        let victim = sessions.client.query_one("select pg_backend_pid()", &[]).await?;
        let proof = sessions.proof("a").await?;
        // Suspend the leader, so that it finds both sessions closed.
        let down = members[0].suspend()?;
        server.kill_session(u32::try_from(victim.get::<_, i32>(0))?).await?;
        timeout(LONG, until_ended(&proof)).await?;
        members[0].resume()?;
        members[0].until("paused x").await?;
        let leads = members[0].until("acts x").await?.at;
        println!(
            "I1 time from reinitialization until the leader resumed: {:?}",
            leads.saturating_sub(down)
        );
        // Wait for the waiters to reconnect and rejoin the queue before the next crash.
        sandbox.until_waiting(2).await?;
    }
    assert_single_term(&mut members, 3).await
}

/// Waits for these server processes to exit.
async fn until_ended(pids: &[i32]) {
    let exists = |pid: &i32| Pid::from_raw(*pid).is_some_and(|pid| test_kill_process(pid).is_ok());
    let mut polls = interval(ms(1));
    while pids.iter().any(exists) {
        polls.tick().await;
    }
}

/// Asserts that the first member led for a single term and paused exactly `pauses` times, then
/// shuts down all members.
async fn assert_single_term(members: &mut [Member], pauses: usize) -> Tested {
    for member in members.iter_mut() {
        member.listen(ms(100)).await;
    }
    let all = holds(members.iter_mut(), "x").await;
    one_at_a_time(&all, 1);
    assert_eq!((all.len(), all[0].lost.as_ref()), (1, None), "{all:#?}");
    assert_eq!(all.iter().flat_map(Hold::paused_for).count(), pauses);
    for member in members {
        member.quit().await?;
    }
    Ok(())
}
