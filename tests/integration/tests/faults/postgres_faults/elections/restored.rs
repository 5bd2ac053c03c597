//! The data is replaced by an older copy.

use coordinator_harness::process::now;
use coordinator_harness::{Postgres, Stop};

use super::TTL;

use crate::postgres_faults::kit::{
    Member, Sandbox, Sessions, Tested, connect, holds, ms, one_at_a_time, until_answer,
    until_one_leads,
};

/// I2: the copy has no record of the last leader. Members that saw the newer data detect the
/// rollback, so terms don't overlap.
#[tokio::test]
async fn i2_an_older_copy_of_the_data_is_quarantined() -> Tested {
    for takeover in ["evidence", "wait-out"] {
        let Some(server) = Postgres::start(&[]).await? else {
            return Ok(());
        };
        let sandbox = Sandbox::on(&server).with("takeover", takeover).with("max_ttl_seconds", "4");
        let start = |name: &str| Member::start(name, &sandbox.url(), TTL * 3, &["lead x ttl=3000"]);
        let mut members = vec![start("a")?];
        members[0].until("elected x").await?;
        members.push(start("b")?);
        members[1].until("ready").await?;
        server.stop(Stop::Fast).await?;
        server.copy().await?;
        server.start_again().await?;
        // Advance the WAL. Each member sees the new position when it reconnects.
        let client = connect(&server.url()).await?;
        client.batch_execute("select pg_switch_wal()").await?;
        server.restart(Stop::Fast).await?;
        members.push(start("c")?);
        members[2].until("ready").await?;
        Sessions::of(&sandbox).await?.proof("b").await?;
        members[0].kill()?;
        // A slow restart can end a term, so look up the current leader.
        let (leader, _) = until_one_leads(&mut members[1..], now()).await?;
        let other = 2 - leader;

        server.crash().await?;
        server.put_back().await?;
        members[other].skip().await;
        let back = now();
        server.start_again().await?;
        let known = sandbox.sql("select since > '-infinity' from {schema}.identity");
        let client = connect(&server.url()).await?;
        let began = async || Ok(client.query_one(&known, &[]).await?.get(0));
        until_answer(true, "a member starts the quarantine", began).await?;
        members[1 + leader].kill()?;
        let elected = members[other].until("elected x").await?;
        assert!(elected.at.saturating_sub(back) >= ms(4_000), "no quarantine");
        one_at_a_time(&holds(&mut members, "x").await, 3);
    }
    Ok(())
}
