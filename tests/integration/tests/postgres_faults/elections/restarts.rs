//! Servers that restart and crash.

use std::time::Duration;

use coordinator_harness::process::now;
use coordinator_harness::{Postgres, Stop};
use rustix::process::{Pid, test_kill_process};
use tokio::time::{interval, timeout};

use super::TTL;
use crate::kit::{
    Hold, LONG, LONG_TTL, Member, Sandbox, Sessions, Store as _, Tested, first_of, holds, ms,
    one_at_a_time, until_one_leads,
};

/// Starts three members that campaign on a private server.
async fn three(sandbox: &Sandbox, ttl: Duration) -> Tested<Vec<Member>> {
    let order = format!("lead x ttl={}", ttl.as_millis());
    let mut members = Vec::new();
    for name in ["a", "b", "c"] {
        members.push(Member::start(
            name,
            &sandbox.url(),
            LONG_TTL,
            &[order.as_str()],
        )?);
        if name == "a" {
            members[0].until("elected x").await?;
        }
    }
    sandbox.until_waiting(2).await?;
    Ok(members)
}

/// E7: the server restarts after an orderly stop, an immediate stop and a crash, and is down for longer than a ttl. No
/// member exits, and one leads.
#[tokio::test]
async fn e7_after_each_restart_of_the_server_one_leads_and_nobody_has_ended() -> Tested {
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
        println!("E7 {how} to a leader: {:?}", leads.saturating_sub(down));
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
async fn e7_a_restart_within_the_ttl_costs_a_pause_and_not_the_term() -> Tested {
    let Some(server) = Postgres::start(&[]).await? else {
        return Ok(());
    };
    let sandbox = Sandbox::on(&server).with_long_ttl();
    let mut members = three(&sandbox, LONG_TTL).await?;
    for how in ["fast", "immediate", "crash"] {
        // From here on its death would be detected, so its survival must be recognized too.
        let proof = Sessions::of(&sandbox).await?.proof("a").await?;
        // The server ends sessions one after the other. A leader that is awake may withdraw its proof
        // over the second, and then need not pause (P14).
        members[0].suspend()?;
        if how == "crash" {
            server.crash().await?;
            members[0].resume()?;
        } else {
            // A stopping server waits a minute for a client that has connected but sent nothing yet. So the leader
            // resumes as soon as its sessions have ended.
            let resume = async {
                timeout(LONG, until_ended(&proof)).await?;
                Tested::Ok(members[0].resume()?)
            };
            let stop = if how == "fast" {
                Stop::Fast
            } else {
                Stop::Immediate
            };
            let (stopped, resumed) = tokio::join!(server.stop(stop), resume);
            stopped?;
            resumed?;
        }
        members[0].until("paused x").await?;
        // This duration is part of the scenario.
        members[0].listen(ms(3_000)).await;
        server.start_again().await?;
        let up = now();
        let (_, leads) = until_one_leads(&mut members, now()).await?;
        println!(
            "E7 {how}, away for 3 s: leads on {:?} after the server is back",
            leads.saturating_sub(up)
        );
    }
    leads_on_after_pauses(&mut members, 3).await
}

/// I1, I3: one server process is killed, so the server ends all sessions and restarts with its start time unchanged.
/// That is no evidence of any death, and the leader keeps its term.
#[tokio::test]
async fn i1_a_server_that_begins_anew_under_its_old_start_time_has_one_leader() -> Tested {
    let Some(server) = Postgres::start(&[]).await? else {
        return Ok(());
    };
    let sandbox = Sandbox::on(&server).with_long_ttl();
    let mut members = three(&sandbox, LONG_TTL).await?;
    for _ in 0..3 {
        let sessions = Sessions::of(&sandbox).await?;
        let victim = sessions
            .client
            .query_one("select pg_backend_pid()", &[])
            .await?;
        let proof = sessions.proof("a").await?;
        // As above: the leader shall find both of its sessions ended.
        let down = members[0].suspend()?;
        server
            .kill_session(u32::try_from(victim.get::<_, i32>(0))?)
            .await?;
        timeout(LONG, until_ended(&proof)).await?;
        members[0].resume()?;
        members[0].until("paused x").await?;
        let leads = members[0].until("acts x").await?.at;
        println!(
            "I1 re-initialisation to its leader again: {:?}",
            leads.saturating_sub(down)
        );
        // The waiters reconnect and claim the lease before the next crash.
        sandbox.until_waiting(2).await?;
    }
    leads_on_after_pauses(&mut members, 3).await
}

/// Waits until none of these processes of the server is left.
async fn until_ended(pids: &[i32]) {
    let exists = |pid: &i32| Pid::from_raw(*pid).is_some_and(|pid| test_kill_process(pid).is_ok());
    let mut looks = interval(ms(1));
    while pids.iter().any(exists) {
        looks.tick().await;
    }
}

/// Asserts that the first member has led throughout, except for `pauses` pauses. Shuts all members down.
async fn leads_on_after_pauses(members: &mut [Member], pauses: usize) -> Tested {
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
