//! Promotion of a lagging standby.

use coordinator_harness::process::now;
use coordinator_harness::{Direction, Mode, Postgres, Proxy};

use super::{KEPT_TTL, TTL, candidate};
use crate::postgres_faults::kit::{
    Hold, Member, Sandbox, Tested, connect, first_of, holds, ms, one_at_a_time, until_holds,
};

/// E20, I2, I6: the promoted standby is missing the last term. No leader is elected for `max_ttl`,
/// and tokens keep increasing.
#[tokio::test]
async fn e20_a_lagging_standby_is_quarantined_after_promotion() -> Tested {
    for direct in ["true", "false"] {
        let Some(primary) = Postgres::start(&[]).await? else {
            return Ok(());
        };
        let stream = Proxy::to(primary.address())?;
        let standby = Postgres::standby_of(&primary, stream.port(), &[]).await?;
        let sandbox = Sandbox::on(&primary).with("direct", direct).with("max_ttl_seconds", "4");
        let both = format!(
            "postgres://postgres@127.0.0.1:{},127.0.0.1:{}/postgres",
            primary.port(),
            standby.port()
        );
        let both = with_password(&primary.url(), &both);
        let start =
            |name: &str| Member::start(name, &sandbox.at(&both), TTL * 3, &["lead x ttl=3000"]);
        let mut members = vec![start("a")?];
        members[0].until("elected x").await?;
        members.push(start("b")?);
        members[1].until("ready").await?;
        caught_up(&primary, &standby).await?;
        // Stop replication, so that the standby misses the next term.
        stream.set(Direction::Both, Mode::Hold);
        members[0].kill()?;
        members[1].until("elected x").await?;
        members.push(start("c")?);
        members[2].until("ready").await?;

        let down = now();
        // Promote first, so that the promotion doesn't use up the leader's trust window. Members
        // stay on the first host until it crashes.
        standby.promote().await?;
        primary.crash().await?;
        let elected = if direct == "false" {
            // The leader keeps leading because it still trusts its lease and the store has no later
            // grant (I6).
            members[1].listen(ms(5_000)).await;
            assert_eq!(members[1].count("lost x").await, 0);
            let since = members[1].kill()?;
            let (_, elected) = first_of(&mut members[2..], "elected x").await?;
            let took = elected.at.saturating_sub(since);
            println!("E20 takeover after a promotion and kill -9: {took:?}");

            elected
        } else {
            // The leader lost all its sessions, and the old primary may have reassigned the lease
            // before crashing (P17).
            members[1].until("lost x").await?;
            let (_, elected) = first_of(&mut members[1..], "elected x").await?;
            elected
        };
        assert!(elected.at.saturating_sub(down) >= ms(4_000), "no quarantine");
        for member in &mut members[1..] {
            member.listen(ms(300)).await;
        }
        one_at_a_time(&holds(&mut members, "x").await, 3);
        let known = sandbox.sql("select token from {schema}.fence");
        let token: i64 = connect(&standby.url()).await?.query_one(&known, &[]).await?.get(0);
        let granted: i64 = elected.text.split(' ').nth(2).unwrap_or_default().parse()?;
        assert!(token >= granted, "{token}: {}", elected.text);
    }
    Ok(())
}

/// I8: a primary that is partitioned from its synchronous standby can't renew leases, so the old
/// leader stops before a new one is elected.
#[tokio::test]
async fn i8_a_primary_that_is_cut_off_from_its_standby_renews_nothing() -> Tested {
    for takeover in ["evidence", "wait-out"] {
        let Some(primary) = Postgres::start(&[]).await? else {
            return Ok(());
        };
        let stream = Proxy::to(primary.address())?;
        let standby = Postgres::standby_of(&primary, stream.port(), &[]).await?;
        primary.make_standby_synchronous().await.map_err(anyhow::Error::from_boxed)?;
        let sandbox = Sandbox::on(&primary).with("takeover", takeover).with("max_ttl_seconds", "2");
        let mut a = candidate("a", &sandbox.url(), KEPT_TTL)?;
        a.until("elected x").await?;
        // While the standby is connected, renewals succeed.
        let renewed = |hold: &Hold| hold.trusted_until > hold.from + KEPT_TTL;
        until_holds(std::slice::from_mut(&mut a), "x", |all| {
            all.last().is_some_and(|hold| renewed(hold) && hold.lost.is_none())
        })
        .await?;
        stream.set(Direction::Both, Mode::Hold);
        let partitioned_at = now();
        let lost = a.until("lost x").await?;
        println!(
            "I8 time from partition to lease loss, {takeover}: {:?}",
            lost.at.saturating_sub(partitioned_at)
        );

        standby.promote().await?;
        // A member with a static name can't join until the quarantine ends.
        let client = connect(&standby.url()).await?;
        let quarantine = sandbox.sql("select {schema}.quarantine()");
        while client.query_one(&quarantine, &[]).await?.get::<_, i64>(0) > 0 {
            tokio::time::sleep(ms(20)).await;
        }
        let mut b = Member::start("b", &sandbox.at(&standby.url()), TTL, &["lead x ttl=1000"])?;
        b.until("elected x").await?;
        a.listen(ms(1_500)).await;
        let terms = holds([&mut a], "x").await;
        assert!(
            terms.iter().all(|term| term.trusted_until < partitioned_at + KEPT_TTL),
            "the old primary granted or renewed a lease: {terms:#?}"
        );
        one_at_a_time(&holds([&mut a, &mut b], "x").await, 2);
    }
    Ok(())
}

/// Copies the password from one URL into another.
fn with_password(from: &str, to: &str) -> String {
    let credentials = from.strip_prefix("postgres://").and_then(|rest| rest.split_once('@'));
    let credentials = credentials.map_or("postgres", |(credentials, _)| credentials);
    to.replacen("postgres@", &format!("{credentials}@"), 1)
}

/// Waits for the standby to catch up.
async fn caught_up(primary: &Postgres, standby: &Postgres) -> Tested {
    let (from, to) = (connect(&primary.url()).await?, connect(&standby.url()).await?);
    let written: String = from.query_one("select pg_current_wal_lsn()::text", &[]).await?.get(0);
    let there = format!("select pg_last_wal_replay_lsn() >= '{written}'::pg_lsn");
    let began = std::time::Instant::now();
    while to.query_one(&there, &[]).await?.get::<_, Option<bool>>(0) != Some(true) {
        anyhow::ensure!(
            began.elapsed() < crate::postgres_faults::kit::LONG,
            "the standby did not catch up"
        );
        tokio::time::sleep(ms(10)).await;
    }
    Ok(())
}
