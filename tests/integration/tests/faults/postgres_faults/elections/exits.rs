//! Leaders that resign, and leaders that are killed.

use coordinator_harness::process::now;
use coordinator_node::Node;
use coordinator_postgres::PostgresBackend;
use sqlx::postgres::PgPoolOptions;

use super::{LEAD, TTL, campaigning};
use crate::postgres_faults::common::elections::ends::lead_in_turn;
use crate::postgres_faults::kit::{
    Hold, LONG_TTL, Member, Sandbox, Tested, holds, one_at_a_time, until_one_leads,
};

/// E3: resigning notifies the successor, even if the application's pool is exhausted.
#[tokio::test]
async fn e3_resigning_notifies_the_successor_even_with_an_exhausted_pool() -> Tested {
    let Some(sandbox) = Sandbox::shared() else {
        return Ok(());
    };
    let pool = PgPoolOptions::new().max_connections(1);
    let pool = pool.connect(sandbox.server()).await?;
    let _busy = pool.acquire().await?;
    let node = async |name: &str| -> Tested<Node> {
        let backend = PostgresBackend::connect(sandbox.config().pool(pool.clone())).await?;
        let node = Node::builder("g").backend(backend).member(name);
        Ok(node.ttl(LONG_TTL).start().await?)
    };
    lead_in_turn(&sandbox, &node("a").await?, &node("b").await?).await
}

/// E4: with `takeover=wait-out`, successors wait out a dead leader's TTL.
#[tokio::test]
async fn e4_with_wait_out_a_killed_leader_is_replaced_after_its_ttl() -> Tested {
    let Some(sandbox) = Sandbox::shared() else {
        return Ok(());
    };
    let sandbox = sandbox.with("takeover", "wait-out");
    let mut members = campaigning(&sandbox, &["m0", "m1"]).await?;
    let mut dead = Vec::new();
    for number in 2..7 {
        let (leader, _) = until_one_leads(&mut members, now()).await?;
        let mut killed = members.remove(leader);
        let at = killed.kill()?;
        dead.push(killed);
        let (_, leads) = until_one_leads(&mut members, at).await?;
        let took = leads.saturating_sub(at);
        println!("E4 takeover after kill -9 with takeover=wait-out: {took:?}");

        let name = format!("m{number}");
        members.push(Member::start(&name, &sandbox.url(), TTL, &[LEAD])?);
        members[1].until("ready").await?;
    }
    let all = holds(members.iter_mut().chain(&mut dead), "x").await;
    one_at_a_time(&all, 6);
    let waited = |pair: &[Hold]| pair[1].from >= pair[0].trusted_until;
    assert!(all.windows(2).all(waited), "{all:#?}");
    Ok(())
}
