//! Leaders that resign, and leaders that are killed.

use std::time::Duration;

use coordinator_node::Node;
use coordinator_postgres::PostgresBackend;
use sqlx::postgres::PgPoolOptions;

use super::{CUT_OFF, LEAD, TTL, campaigning};
use crate::common::elections::ends::lead_in_turn;
use crate::kit::{Member, Sandbox, Tested, holds, one_at_a_time};

/// E3: a clean resign hands over by push, also with a pool of one connection that is busy all the time.
#[tokio::test]
async fn e3_a_resign_is_pushed_to_the_next_also_with_a_busy_pool_of_one() -> Tested {
    let Some(sandbox) = Sandbox::shared() else {
        return Ok(());
    };
    let pool = PgPoolOptions::new().max_connections(1);
    let pool = pool.connect(sandbox.server()).await?;
    let _busy = pool.acquire().await?;
    let node = async |name: &str| -> Tested<Node> {
        let backend = PostgresBackend::connect(sandbox.config().pool(pool.clone())).await?;
        let node = Node::builder("g").backend(backend).member(name);
        Ok(node.ttl(Duration::from_secs(20)).start().await?)
    };
    lead_in_turn(&sandbox, &node("a").await?, &node("b").await?).await
}

/// E4, in a schema made with `leases=row`: all wait out the ttl of a dead leader.
#[tokio::test]
async fn e4_by_rows_a_killed_leader_has_a_successor_after_its_ttl() -> Tested {
    let Some(sandbox) = Sandbox::shared() else {
        return Ok(());
    };
    let sandbox = sandbox.leases("row");
    let mut members = campaigning(&sandbox, &["m0", "m1"]).await?;
    let mut dead = Vec::new();
    for number in 2..7 {
        let mut killed = members.remove(0);
        let at = killed.kill()?;
        dead.push(killed);
        let elected = members[0].until("elected x").await?;
        let took = elected.at.saturating_sub(at);
        println!("E4 by rows, kill -9 to next: {took:?}");
        assert!(took < CUT_OFF, "{took:?}");
        let name = format!("m{number}");
        members.push(Member::start(&name, &sandbox.url(), TTL, &[LEAD])?);
        members[1].until("ready").await?;
    }
    one_at_a_time(&holds(members.iter_mut().chain(&mut dead), "x").await, 6);
    Ok(())
}
