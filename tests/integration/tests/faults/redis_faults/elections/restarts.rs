//! Servers that restart, with and without their data.

use coordinator_harness::process::now;

use super::{QUARANTINE, TTL, campaigning};
use crate::redis_faults::common::elections::campaigning_with;
use crate::redis_faults::kit::{
    LONG, LONG_TTL, PERSISTENT, Sandbox, Tested, TokenMark, keeps_leading, one_at_a_time,
    until_confirmed,
};

/// E7, I1, I2, I6: a server with persistence enabled restarts after a clean shutdown and again
/// after a crash. No member exits, and there is a leader after each restart.
#[tokio::test]
async fn e7_elections_recover_from_restarts_with_persistence() -> Tested {
    for (server, sandbox) in Sandbox::each_on(PERSISTENT).await? {
        let sandbox = sandbox.max_ttl(QUARANTINE).initialized().await?;
        let mut members = campaigning(&sandbox, &["a", "b", "c"]).await?;
        server.stop().await?;
        server.start_again().await?;
        until_confirmed(&mut members, "x", TTL, now()).await?;
        server.restart().await?;
        let all = until_confirmed(&mut members, "x", TTL, now() + QUARANTINE).await?;
        one_at_a_time(&all, 1);
        for member in &mut members {
            member.quit().await?;
        }
    }
    Ok(())
}

/// E7, E20, I6: the server restarts twice and loses its data. The leader restores its lease with
/// the same token each time.
#[tokio::test]
async fn e20_a_term_survives_an_empty_restart() -> Tested {
    for (server, sandbox) in Sandbox::each_on(&[]).await? {
        let sandbox = sandbox.initialized().await?;
        let candidates = ["a", "b", "c"].map(|name| (name, LONG_TTL));
        let mut members = campaigning_with(&sandbox, &candidates).await?;
        for _ in 0..2 {
            server.crash().await?;
            let down = now();
            server.start_again().await?;
            keeps_leading(&mut members, &server, down).await?;
        }
    }
    Ok(())
}

/// E7, E20, I2, K1: the server restarts without its data and the leader dies. No leader is elected
/// until the quarantine ends, and tokens keep increasing.
#[tokio::test]
async fn e20_a_server_that_comes_back_empty_grants_nothing_in_quarantine() -> Tested {
    for (server, sandbox) in Sandbox::each_on(&[]).await? {
        let sandbox = sandbox.max_ttl(QUARANTINE).initialized().await?;
        let mut members = campaigning(&sandbox, &["a", "b", "c"]).await?;
        server.crash().await?;
        let mark = TokenMark::now()?;
        let down = members[0].kill()?;
        server.start_again().await?;
        let all = until_confirmed(&mut members, "x", TTL, down).await?;
        mark.assert_quarantined_until(down + QUARANTINE, &all);
        one_at_a_time(&all, 2);
        for member in &mut members[1..] {
            member.quit().await?;
        }
    }
    Ok(())
}

/// E20, I6: for the leader, `FLUSHALL` has the same effect as a restart without data.
#[tokio::test]
async fn e20_a_term_survives_a_flush() -> Tested {
    for (server, sandbox) in Sandbox::each_on(&[]).await? {
        let sandbox = sandbox.initialized().await?;
        let mut members =
            campaigning_with(&sandbox, &["a", "b"].map(|name| (name, LONG_TTL))).await?;
        server.ask(&["FLUSHALL"]).await?;
        keeps_leading(&mut members, &server, now()).await?;
    }
    Ok(())
}

/// E20, I2: `FLUSHALL` starts a quarantine, as a restart without data does.
#[tokio::test]
async fn e20_a_flush_starts_a_quarantine() -> Tested {
    for (server, sandbox) in Sandbox::each_on(&[]).await? {
        let sandbox = sandbox.max_ttl(QUARANTINE).initialized().await?;
        let mut members = campaigning(&sandbox, &["a", "b"]).await?;
        let down = members[0].kill()?;
        server.ask(&["FLUSHALL"]).await?;
        let mark = TokenMark::now()?;
        let all = until_confirmed(&mut members, "x", TTL, now()).await?;
        mark.assert_quarantined_until(down + QUARANTINE, &all);
        one_at_a_time(&all, 2);
    }
    Ok(())
}

/// I5: an empty server is quarantined unless `trust_empty_store` is set.
#[tokio::test]
async fn i5_an_empty_server_is_quarantined_unless_trusted() -> Tested {
    for (_server, sandbox) in Sandbox::each_on(&[]).await? {
        let started = now();
        campaigning(&sandbox.max_ttl(QUARANTINE), &["a"]).await?;
        let took = now().saturating_sub(started);
        assert!(took >= QUARANTINE, "no quarantine: {took:?}");
    }
    for (_server, sandbox) in Sandbox::each_on(&[]).await? {
        // A quarantine this long would time out the test.
        let sandbox = sandbox.max_ttl(LONG * 100).with("trust_empty_store", "true");
        campaigning(&sandbox, &["a"]).await?;
    }
    Ok(())
}

/// I6: each restart that loses data starts a new quarantine, and no member exits as a result.
#[tokio::test]
async fn i6_a_server_that_restarts_faster_than_its_quarantine_grants_nothing() -> Tested {
    for (server, sandbox) in Sandbox::each_on(&[]).await? {
        let sandbox = sandbox.max_ttl(QUARANTINE).initialized().await?;
        let mut members = campaigning(&sandbox, &["a", "b"]).await?;
        members[0].kill()?;
        let mut restarts = Vec::new();
        for _ in 0..5 {
            server.crash().await?;
            restarts.push((TokenMark::now()?, now()));
            server.start_again().await?;
            members[1].listen(QUARANTINE * 2 / 5).await;
        }
        let all = until_confirmed(&mut members, "x", TTL, now()).await?;
        for (mark, down) in restarts {
            mark.assert_quarantined_until(down + QUARANTINE, &all);
        }
        one_at_a_time(&all, 2);
        members[1].quit().await?;
    }
    Ok(())
}
