//! Errors that an operator repairs while the backend keeps running.

use coordinator_core::{LockError, Renewal};
use coordinator_harness::Redis;
use coordinator_integration::redis::CLIENTS;
use coordinator_redis::RedisConfig;

use crate::redis::LONG;
use crate::redis::fixture::{claim, grant, locks, until};

#[tokio::test]
async fn the_first_request_after_a_repair_succeeds() -> anyhow::Result<()> {
    let Some(server) = Redis::start(&[]).await? else {
        return Ok(());
    };
    let run = async |line: &str| server.ask(&line.split(' ').collect::<Vec<_>>()).await;
    run("ACL SETUSER app on >secret ~* &* +@all").await?;
    let url = format!("redis://app:secret@{}", server.address());
    for (client, name) in CLIENTS.into_iter().zip(["a", "b"]) {
        let locks = locks(client(RedisConfig::new(&url).trust_empty_store(true))).await;
        let held = claim(name, 1, LONG);
        let token = grant(&locks, &held).await;
        for (fault, repair, needs_operator) in [
            ("ACL SETUSER app -@scripting", "ACL SETUSER app +@all", true),
            ("ACL SETUSER app -hset", "ACL SETUSER app +@all", true),
            ("ACL SETUSER app resetkeys", "ACL SETUSER app ~*", true),
            (
                "HSET {coordinator:}:identity: max_ttl 60000",
                "HSET {coordinator:}:identity: max_ttl 30000",
                true,
            ),
            ("CONFIG SET maxmemory 1", "CONFIG SET maxmemory 0", false),
            ("CONFIG SET min-replicas-to-write 1", "CONFIG SET min-replicas-to-write 0", false),
        ] {
            run(fault).await?;
            let error = locks.renew(&held, token).await.expect_err(fault);
            let is_rejected = matches!(error, LockError::Rejected { .. });
            assert_eq!(is_rejected, needs_operator, "{fault}: {error:?}");
            run(repair).await?;
            assert_eq!(locks.renew(&held, token).await?, Renewal::Renewed, "{fault}");
        }
    }
    Ok(())
}

/// D3: the settings are otherwise reread only once a minute.
#[tokio::test]
async fn grants_resume_once_the_eviction_policy_is_repaired() -> anyhow::Result<()> {
    let Some(server) = Redis::start(&[]).await? else {
        return Ok(());
    };
    let locks = locks(RedisConfig::new(server.url()).trust_empty_store(true)).await;
    let set_policy =
        async |policy| server.ask(&["CONFIG", "SET", "maxmemory-policy", policy]).await;
    let is_served = async || locks.acquire(&claim("x", 1, LONG)).await.is_ok();
    set_policy("allkeys-lru").await?;
    server.ask(&["CLIENT", "KILL", "TYPE", "pubsub"]).await?;
    until("the policy is noticed", async || !is_served().await).await;
    set_policy("noeviction").await?;
    until("grants resume", is_served).await;
    Ok(())
}
