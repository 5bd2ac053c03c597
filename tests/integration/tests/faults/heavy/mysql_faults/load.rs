//! Large groups, and many locks.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use coordinator_core::DEFAULT_TTL;
use coordinator_harness::{Direction, Mode, Proxy, skip};
use coordinator_node::Node;
use coordinator_servers::MySql;
use futures_util::future::try_join_all;
use sqlx::Row as _;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::kit::{LONG_TTL, Sandbox, Store as _, Tested, ms, query, until_answer};

const QUERIES: &str = "SHOW GLOBAL STATUS LIKE 'Questions'";
const BINLOG_BYTES: &str = "SHOW BINARY LOGS";

fn server_with_binlog() -> Tested<Option<MySql>> {
    let settings = [MySql::NO_FLUSH, &["--log-bin", "--server-id=1"]].concat();
    let found = skip::found("mysql", MySql::find());
    Ok(found.map(|_| MySql::start(&settings)).transpose()?)
}

/// Returns how much the second column of `sql` grows per second.
async fn rate(server: &MySql, sql: &str, seconds: u64) -> Tested<u64> {
    let total = async || -> Tested<u64> {
        let rows = query(&server.url(), sql).await?;
        let numbers = rows.iter().map(|row| row.try_get_unchecked::<u64, _>(1));
        Ok(numbers.sum::<Result<u64, _>>()?)
    };
    let (began, before) = (Instant::now(), total().await?);
    sleep(Duration::from_secs(seconds)).await;
    Ok((total().await? - before) * 1_000 / u64::try_from(began.elapsed().as_millis())?)
}

/// P26
#[tokio::test(flavor = "multi_thread")]
async fn a_thousand_locks_survive_a_flood_of_acquisitions_at_10_ms() -> Tested {
    let Some(server) = server_with_binlog()? else {
        return Ok(());
    };
    let proxy = Proxy::before(&server.url()).await?;
    let url = Sandbox::on(&server).through(&proxy);
    let node = Node::builder("g").url(url).start().await?;
    let (began, mut guards) = (Instant::now(), Vec::new());
    for hundred in 0..10 {
        let locks = (0..100).map(|it| node.lock(format!("held {hundred} {it}")).acquire());
        guards.extend(try_join_all(locks).await?);
        // Spread the renewals over their interval, which makes them hardest to batch.
        tokio::time::sleep_until(began + DEFAULT_TTL / 30 * (hundred + 1)).await;
    }
    let (queries, bytes) =
        tokio::try_join!(rate(&server, QUERIES, 10), rate(&server, BINLOG_BYTES, 10))?;
    let megabytes = bytes * 3_600 / 1_000_000;
    println!("1,000 locks: {queries} queries a second, {megabytes} MB of binlog an hour");
    let count_lost = || guards.iter().filter(|it| it.token().is_err()).count();
    assert_eq!(count_lost(), 0);

    proxy.set(Direction::Both, Mode::Delay(ms(5)));
    let (mut flood, acquired) = (JoinSet::new(), Arc::new(AtomicU64::new(0)));
    for task in 0..1_000 {
        let (lock, acquired) = (node.lock(format!("flood {task}")), acquired.clone());
        flood.spawn(async move {
            loop {
                if let Ok(guard) = lock.acquire().await {
                    acquired.fetch_add(1, Ordering::Relaxed);
                    drop(guard.release().await);
                }
            }
        });
    }
    sleep(DEFAULT_TTL * 2).await;
    let (lost, acquired) = (count_lost(), acquired.load(Ordering::Relaxed));
    println!("during the flood: {lost} locks lost, {acquired} others acquired");
    assert_eq!(lost, 0);
    assert!(acquired > 0);
    assert!(queries <= 150, "{queries} queries a second");
    Ok(())
}

/// Q8.
#[tokio::test(flavor = "multi_thread")]
async fn fifty_write_locks_take_few_queries_at_10_ms() -> Tested {
    let Some(server) = server_with_binlog()? else {
        return Ok(());
    };
    let proxy = Proxy::before(&server.url()).await?;
    let url = Sandbox::on(&server).through(&proxy);
    let node = Node::builder("g").url(url).start().await?;
    proxy.set(Direction::Both, Mode::Delay(ms(5)));
    let (began, sent) = (Instant::now(), proxy.writes(Direction::ToServer));
    let locks = (0..50).map(|it| node.rw_lock(format!("index {it}")).write().acquire());
    let _guards = try_join_all(locks).await?;
    let requests = proxy.writes(Direction::ToServer) - sent;
    println!("50 write locks: {:?}, {requests} requests", began.elapsed());
    // Acquiring each slot would take more than 64 per lock.
    assert!(requests <= 50 * 32, "{requests} requests");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn twenty_idle_members_send_few_queries() -> Tested {
    let Some(server) = server_with_binlog()? else {
        return Ok(());
    };
    let (url, mut nodes) = (Sandbox::on(&server).url(), Vec::new());
    for _ in 0..20 {
        nodes.push(Node::builder("g").url(&url).start().await?);
    }
    let views: Vec<_> = nodes.iter().map(Node::members).collect();
    let settled = async || Ok(views.iter().all(|it| it.current().len() == nodes.len()));
    until_answer(true, "every member sees all the others", settled).await?;
    let is_quiet = async || {
        let queries = rate(&server, QUERIES, 7).await?;
        println!("20 idle members: {queries} queries a second");
        Ok(queries <= 60)
    };
    until_answer(true, "the members are quiet", is_quiet).await
}

/// G9: each member has its own connections, like a separate process.
#[tokio::test(flavor = "multi_thread")]
async fn two_hundred_members_all_see_each_other() -> Tested {
    const MEMBERS: usize = 200;
    for sandbox in Sandbox::each() {
        // One unoptimized process does the polling of 200, and must stay below 1,024 open files.
        let url = sandbox.with("poll_interval", "1s").with("max_connections", "2").url();
        let (began, mut nodes) = (Instant::now(), Vec::new());
        for _ in 0..MEMBERS {
            nodes.push(Node::builder("g").url(&url).ttl(LONG_TTL).start().await?);
        }
        let views: Vec<_> = nodes.iter().map(Node::members).collect();
        let settled = async || Ok(views.iter().all(|it| it.current().len() == MEMBERS));
        until_answer(true, "every member sees all the others", settled).await?;
        println!("{MEMBERS} members started and settled in {:?}", began.elapsed());
    }
    Ok(())
}
