//! Waiters keep their order while the lease's row is locked (P19).

use std::collections::BTreeSet;

use coordinator_core::Acquisition;
use coordinator_integration::postgres::client;
use coordinator_node::Node;
use futures_util::future::join_all;
use tokio::sync::watch;
use tokio::time::timeout;

use crate::postgres::store::{Store, backend, claim, granted};
use crate::postgres::waits::{LONG, LONG_TTL, until_queued, until_rows};

/// Makes every grant's commit take 100 ms, with its row still locked, as a slow flush does.
const SLOW_COMMITS: &str = "
create function {schema}.slow_commit() returns trigger language plpgsql
    as $$ begin perform pg_sleep(0.1); return null; end $$;
create constraint trigger slow_commit after insert or update of token on {schema}.row_lease
    deferrable initially deferred for each row execute function {schema}.slow_commit()";

/// P19. Every process reacquires at once, so a grant is nearly always committing. The last one
/// requests two locks in a batch (Q10).
#[tokio::test]
async fn with_slow_commits_no_waiter_is_overtaken_more_than_once() -> anyhow::Result<()> {
    const TURNS: usize = 6;
    let Some(store) = Store::shared().await else {
        return Ok(());
    };
    let mut nodes = Vec::new();
    for name in ["a", "b", "c"] {
        let node = Node::builder("g").member(name).ttl(LONG_TTL);
        nodes.push(node.backend(backend(store.config()).await).start().await?);
    }
    store.run(SLOW_COMMITS).await;

    let grants = watch::Sender::new(Vec::new());
    let contend = async |(process, node): (usize, &Node)| {
        // Each process arrives while the lock is already in a loop.
        grants.subscribe().wait_for(|grants| grants.len() >= process).await.unwrap();
        for _ in 0..TURNS {
            let earlier = grants.borrow().len();
            let names: &[&str] = if process == 2 { &["x", "y"] } else { &["x"] };
            let held = node.locks(names.iter().copied()).acquire().await.unwrap();
            let meanwhile: Vec<usize> = grants.borrow()[earlier..].to_vec();
            // Each other process may have asked before us, but only for its first grant.
            let overtakes = meanwhile.len() - BTreeSet::from_iter(&meanwhile).len();
            assert!(overtakes <= 1, "process {process} waited for {meanwhile:?}");
            grants.send_modify(|grants| grants.push(process));
            held.release().await.unwrap();
        }
    };
    timeout(LONG, join_all(nodes.iter().enumerate().map(contend))).await?;
    Ok(())
}

/// P19. The release reads an empty queue, so it notifies no waiter.
#[tokio::test]
async fn a_waiter_that_a_release_missed_is_queued_and_asks_again() -> anyhow::Result<()> {
    let Some(store) = Store::shared().await else {
        return Ok(());
    };
    let (a, b) = (store.locks().await, store.locks().await);
    granted(&a, &claim("k", "a")).await;
    let releaser = client(store.schema.url()).await;
    let release = "begin; \
        select {schema}.release_lease(id, instance, token, null) from {schema}.row_lease";
    releaser.batch_execute(&store.sql(release)).await?;

    let wanted = claim("k", "b");
    let mut wait = b.wait_turn(&wanted);
    until_queued(&store.schema, "k", &mut wait).await;
    releaser.batch_execute("commit").await?;
    timeout(LONG, wait).await??;
    granted(&b, &wanted).await;
    // Otherwise, our own release would reserve the lease for us.
    until_rows(&store.client, &store.sql("select from {schema}.lease_waiter"), 0).await;
    Ok(())
}

/// P19. A single attempt must not report a free lease as held because its row is locked.
#[tokio::test]
async fn only_a_claim_that_will_queue_gives_up_on_a_locked_row() -> anyhow::Result<()> {
    let Some(store) = Store::shared().await else {
        return Ok(());
    };
    let locks = store.locks().await;
    let first = claim("k", "a");
    locks.release(&first, granted(&locks, &first).await, None).await?;
    store.run("begin; select from {schema}.row_lease for update").await;

    let (single, mut waiting) = (claim("k", "b"), claim("k", "c"));
    waiting.will_queue = true;
    let mut single_attempt = locks.acquire(&single);
    let refusals = async {
        for _ in 0..3 {
            assert!(matches!(locks.acquire(&waiting).await, Ok(Acquisition::HeldBy(_))));
        }
    };
    tokio::select! {
        biased;
        response = &mut single_attempt => panic!("the row is still locked: {response:?}"),
        refused = timeout(LONG, refusals) => refused?,
    }
    store.run("rollback").await;
    assert!(matches!(timeout(LONG, single_attempt).await??, Acquisition::Granted(_)));
    Ok(())
}
