//! Lock scenarios (L).

use coordinator_harness::{PgBouncer, Pooling, Proxy};
use coordinator_node::{LeaseGuard, LockConfig, Node};
use coordinator_postgres::{Fence, PostgresBackend, PostgresConfig};
use sqlx::PgPool;
use tokio::time::{Instant, timeout, timeout_at};

use crate::postgres_faults::common::elections::candidate;
use crate::postgres_faults::kit::{
    LONG, LONG_TTL, Member, Sandbox, Sessions, Store as _, Tested, before_expiry, connect, holds,
    ms, one_at_a_time, until_answer,
};

/// L5: a holder is disconnected during a fenced transaction and declared dead. The next holder
/// starts only after that transaction commits, and the old holder's later transactions are rejected
/// at every isolation level.
#[tokio::test]
async fn l5_a_takeover_waits_for_the_open_transaction_and_rejects_later_ones() -> Tested {
    let Some(sandbox) = Sandbox::shared().filter(Sandbox::sees_deaths) else {
        return Ok(());
    };
    // Treat the connection as direct because the proxy only closes connections when the test tells
    // it to.
    let sandbox = sandbox.with("direct", "true").with_long_ttl();
    let proxy = Proxy::before(sandbox.server()).await?;
    let node = async |name: &str, url: String| -> Tested<Node> {
        let config = PostgresConfig::from_url(&url)?.application_name(sandbox.sessions_of(name));
        let backend = PostgresBackend::connect(config).await?;
        Ok(Node::builder("g").backend(backend).member(name).ttl(LONG_TTL).start().await?)
    };
    let (a, b) = (node("a", sandbox.through(&proxy)).await?, node("b", sandbox.url()).await?);
    let pool = PgPool::connect(sandbox.server()).await?;
    sqlx::query(sqlx::AssertSqlSafe(sandbox.sql("create table {schema}.t_written (token bigint)")))
        .execute(&pool)
        .await?;
    let write = sandbox.sql("insert into {schema}.t_written values ($1)");
    let held = a.lock("l").acquire().await?;
    let (key, old) = (held.lease()?.key.clone(), i64::from(held.token()?));
    let mut tx = pool.begin().await?;
    held.fence(&mut tx).await?;
    sqlx::query(sqlx::AssertSqlSafe(write.clone())).bind(old).execute(&mut *tx).await?;

    let lock = b.lock("l");
    let mut next = Box::pin(lock.acquire());
    let sessions = Sessions::of(&sandbox).await?;
    tokio::select! {
        held = &mut next => anyhow::bail!("acquired a lock that is still held: {held:?}"),
        waits = sandbox.until_waiting(1) => waits?,
    }
    sessions.proof("a").await?;
    proxy.refuse().await?;
    proxy.reset_all().await;
    let holder = async || sessions.holder().await;
    tokio::select! {
        held = &mut next => anyhow::bail!("the takeover did not wait: {held:?}"),
        granted = until_answer("b".to_owned(), "the successor's lease is granted", holder) => granted?,
    }
    assert!(timeout(ms(800), &mut next).await.is_err(), "the takeover did not wait");
    proxy.accept().await?;
    timeout(LONG, held.lost()).await?;
    drop(held);
    tx.commit().await?;
    let next = timeout(LONG, next).await??;
    let new = i64::from(next.token()?);
    assert!(new > old);

    let fence = sandbox.sql("select {schema}.fence($1, $2)");
    for level in ["read committed", "repeatable read", "serializable"] {
        for (token, passes) in [(old, false), (new, true)] {
            let mut tx = pool.begin().await?;
            let level = format!("set transaction isolation level {level}");
            sqlx::query(sqlx::AssertSqlSafe(level)).execute(&mut *tx).await?;
            let fenced = sqlx::query(sqlx::AssertSqlSafe(fence.clone()))
                .bind(key.as_str())
                .bind(token)
                .execute(&mut *tx)
                .await;
            assert_eq!(fenced.is_ok(), passes, "{token}: {fenced:?}");
            tx.rollback().await?;
        }
    }
    next.release().await?;
    a.shutdown().await?;
    b.shutdown().await?;
    Ok(())
}

/// L6: locks work through a transaction pooler. A waiter gets the lock after a release or crash,
/// and no advisory locks are leaked.
#[tokio::test]
async fn l6_locks_work_behind_a_pooler_in_transaction_mode() -> Tested {
    let Some(sandbox) = Sandbox::shared() else {
        return Ok(());
    };
    // It is safe to trust the empty store because this schema name has never been used (I5).
    let sandbox = sandbox.with("trust_empty_store", "true");
    let settings = [("default_pool_size", "2"), ("server_reset_query_always", "1")];
    let pooler = PgBouncer::start(sandbox.server(), Pooling::Transaction, &settings).await?;
    let Some(pooler) = pooler else { return Ok(()) };
    let url = sandbox.at(&pooler.url());
    let mut members = Vec::new();
    for name in ["a", "b", "c"] {
        // Only the killed member's lease needs to expire.
        let ttl = if name == "a" { ms(1_000) } else { LONG_TTL };
        let mut member = candidate(name, &url, ttl)?;
        // A member reports that it is ready before joining the queue, so the next member could get
        // ahead of it.
        let awaited = if name == "a" { "elected x" } else { "ready" };
        member.until(awaited).await?;
        members.push(member);
    }
    members[0].kill()?;
    let (next, _) = crate::postgres_faults::kit::first_of(&mut members[1..], "elected x").await?;
    members[1 + next].send("resign x")?;
    members[1 + next].until("resigned x").await?;
    members[2 - next].until("elected x").await?;
    one_at_a_time(&holds(&mut members, "x").await, 3);

    let node = Node::builder("g").url(&url).ttl(LONG_TTL).start().await?;
    let lock = node.lock(LockConfig::new("l"));
    // This times out if the lease wasn't released.
    let deadline = Instant::now() + LONG;
    for _ in 0..5 {
        timeout_at(deadline, lock.acquire()).await??.release().await?;
    }
    node.shutdown().await?;
    let left = "select count(*) from pg_locks l join pg_stat_activity a using (pid) \
        where l.locktype = 'advisory' and a.application_name = any($1)";
    let ours = ["a", "b", "c"].map(|name| sandbox.sessions_of(name));
    let count: i64 =
        connect(sandbox.server()).await?.query_one(left, &[&ours.as_slice()]).await?.get(0);
    assert_eq!(count, 0);
    Ok(())
}

/// P16: if `main` returns while a blocking job holds the lock, the process must not be declared
/// dead. The next holder starts only after the job drops its guard or view, or the TTL expires.
#[tokio::test]
async fn p16_a_job_that_outlives_main_keeps_its_lock_until_it_finishes_or_expires() -> Tested {
    for (ttl, ownership) in [(LONG_TTL, "guard"), (ms(4_000), "guard"), (LONG_TTL, "view")] {
        let Some(sandbox) = Sandbox::shared() else {
            return Ok(());
        };
        let (sandbox, folder) = (sandbox.with_long_ttl(), tempfile::tempdir()?);
        let end = folder.path().join("end");
        let job = format!(
            "job l ttl={} every=1 until={} holds={ownership}",
            ttl.as_millis(),
            end.display()
        );
        let mut members = vec![Member::start("a", &sandbox.url(), ttl, &[job.as_str()])?];
        members[0].until("elected l").await?;
        let sessions = Sessions::of(&sandbox).await?;
        sessions.proof("a").await?;
        members[0].send("return")?;
        members[0].until("returned").await?;
        members.push(Member::start("b", &sandbox.url(), LONG_TTL, &["hold l"])?);

        let job_ends_first = ttl == LONG_TTL;
        if job_ends_first {
            sandbox.until_waiting(1).await?;
            // Now only the job keeps the sessions open.
            sessions.until_watched(&["a"]).await?;
            members[0].listen(ms(500)).await;
            std::fs::write(&end, "")?;
        }
        let elected = members[1].until("elected l").await?.at;
        std::fs::write(&end, "")?;
        let stopped = members[0].until("stopped l").await?.at;
        let all = holds(&mut members, "l").await;
        one_at_a_time(&all, 2);
        if job_ends_first {
            assert!(stopped < elected, "{all:#?}");
            before_expiry(&all);
        } else {
            assert!(all[0].trusted_until <= elected, "{all:#?}");
        }
    }
    Ok(())
}
