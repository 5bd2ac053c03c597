//! Server errors during operation: out of memory, a missing script, a value of the wrong type.

use coordinator_node::{LockConfig, Node};
use coordinator_servers::RedisConnection;
use tokio::time::timeout;

use crate::common::elections::candidate;
use crate::kit::{LONG, RESTART_TTL, Sandbox, Store as _, Tested, chain, ms};

/// Scripts that the server has flushed are loaded again.
#[tokio::test]
async fn scripts_that_are_flushed_are_loaded_again_and_nobody_notices() -> Tested {
    for (server, sandbox) in Sandbox::each_on(&[]).await? {
        let sandbox = sandbox.with("trust_empty_store", "true");
        let mut member = candidate("a", &sandbox.url(), RESTART_TTL)?;
        member.until("elected x").await?;
        for _ in 0..10 {
            server.ask(&["SCRIPT", "FLUSH"]).await?;
            member.listen(RESTART_TTL / 8).await;
        }
        assert_eq!(member.count("lost x").await, 0);
        assert_eq!(member.count("error").await, 0);
        member.quit().await?;
    }
    Ok(())
}

/// A server that is out of memory rejects writes. The error says what to do, and work resumes when there is memory
/// again.
#[tokio::test]
async fn a_server_without_memory_is_reported_and_the_work_goes_on_when_it_has_some() -> Tested {
    for (server, sandbox) in Sandbox::each_on(&[]).await? {
        let sandbox = sandbox.with("trust_empty_store", "true");
        let node = Node::builder("g").url(sandbox.url()).start().await?;
        let mut shards = node.shards("k").await?;
        let shard = timeout(LONG, shards.next())
            .await?
            .expect("it is alone, and owns all");
        shard.save(1_u64).await?;
        server.ask(&["CONFIG", "SET", "maxmemory", "1mb"]).await?;
        // The save is retried while the shard is trusted, which is not for long without renewals.
        let saved = tokio::spawn(shard.save(2_u64));
        tokio::time::sleep(ms(300)).await;
        assert!(!saved.is_finished(), "nothing says that it was saved");
        server.ask(&["CONFIG", "SET", "maxmemory", "0"]).await?;
        timeout(LONG, saved).await???;
        assert_eq!(shard.load::<u64>().await?, Some(2));
        drop((shard, shards));
        node.shutdown().await?;
    }
    Ok(())
}

/// If one of our keys holds a value of another type, the request fails at once, and the error names the key.
#[tokio::test]
async fn a_key_that_holds_something_else_is_refused_and_named() -> Tested {
    for sandbox in Sandbox::each() {
        let node = Node::builder("g").url(sandbox.url()).start().await?;
        let lock = node.lock(LockConfig::new("l"));
        lock.acquire().await?.release().await?;
        let mut connection = RedisConnection::to(sandbox.server())?;
        let keys = sandbox.keys("lock")?;
        assert_eq!(keys.len(), 1, "{keys:?}");
        connection.ask(&["DEL", &keys[0]])?;
        connection.ask(&["SET", &keys[0], "something else"])?;
        let refused = timeout(LONG, lock.acquire()).await?;
        let text = chain(&refused.map(drop).expect_err("it is no lease"));
        println!("{text}");
        assert!(text.contains("WRONGTYPE"), "{text}");
        connection.ask(&["DEL", &keys[0]])?;
        timeout(LONG, lock.acquire()).await??.release().await?;
        node.shutdown().await?;
    }
    Ok(())
}
