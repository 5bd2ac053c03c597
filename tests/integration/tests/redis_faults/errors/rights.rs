//! Users without rights.

use coordinator_harness::Redis;
use coordinator_node::{ElectionConfig, Node};
use coordinator_redis::{ConnectError, RedisBackend, RedisConfig};
use tokio::time::timeout;

use super::{SECRET, refusal, start_refusal};
use crate::kit::{LONG, Sandbox, Tested, wanted_client};

/// Creates a user with only these rights, and returns its URL.
async fn user(server: &Redis, rights: &[&str]) -> Tested<String> {
    let password = format!(">{SECRET}");
    let set = ["ACL", "SETUSER", "guest", "reset", "on", &password];
    server.ask(&[&set, rights].concat()).await?;
    Ok(format!(
        "redis://guest:{SECRET}@127.0.0.1:{}",
        server.port()
    ))
}

#[tokio::test]
async fn a_user_without_rights_learns_the_missing_ones() -> Tested {
    let Some(server) = Redis::start(&[]).await? else {
        return Ok(());
    };
    let client = wanted_client();
    let sandbox = Sandbox::on(client, &server);
    let url = sandbox.at(&user(&server, &["+ping", "+hello", "+client"]).await?);
    let (error, text) = refusal(RedisConfig::from_url(&url)?).await;
    assert!(matches!(error, ConnectError::Refused { .. }), "{error:?}");
    assert!(!error.is_transient(), "{error:?}");
    assert!(text.contains("'info'") && text.contains("ACL"), "{text}");
    for rights in [
        ["~*", "&*", "+@all", "-eval", "-evalsha"],
        ["~other:*", "&*", "+@all", "-flushall", "-flushdb"],
    ] {
        let url = sandbox.at(&user(&server, &rights).await?);
        let (_, text) = start_refusal(&url).await;
        println!("{text}");
        assert!(text.contains("permission"), "{text}");
    }
    Ok(())
}

/// Any missing right is reported when the node connects, not during its work, and the fix in the error is sufficient.
#[tokio::test]
async fn each_missing_right_is_reported_at_once_with_the_command_that_gives_it() -> Tested {
    let Some(server) = Redis::start(&[]).await? else {
        return Ok(());
    };
    let all = ["~*", "&*", "+@all"];
    let client = wanted_client();
    let sandbox = Sandbox::on(client, &server);
    for (missing, named) in [
        (&["-publish"][..], "PUBLISH"),
        (&["-hset", "-xadd"], "HSET, XADD"),
        (&["-zrangebyscore"], "ZRANGEBYSCORE"),
        (&["-subscribe"], "subscribe"),
        (&["-evalsha"], "evalsha"),
        (&["-time"], "ours"),
        (&["resetkeys", "~{other:*"], "to access"),
        (&["resetchannels", "&{ours:*"], "PUBLISH"),
        (&["resetchannels", "&ours:wake:*"], "PUBLISH"),
    ] {
        let url = sandbox.at(&user(&server, &[&all[..], missing].concat()).await?);
        let (error, text) = refusal(RedisConfig::from_url(&url)?).await;
        assert!(matches!(error, ConnectError::Refused { .. }), "{error:?}");
        assert!(text.contains(named), "{missing:?}: {text}");
        let rule = text
            .split('`')
            .find(|part| part.starts_with("ACL SETUSER guest "));
        let rule = rule.ok_or_else(|| anyhow::anyhow!("no command in: {text}"))?;
        // Redis 6.2 gives a new user all channels.
        user(&server, &["resetchannels"]).await?;
        server.ask(&rule.split(' ').collect::<Vec<_>>()).await?;
        RedisBackend::connect(RedisConfig::from_url(&url)?).await?;
    }
    Ok(())
}

/// The minimal rights in the documentation are enough for everything.
#[tokio::test]
async fn a_user_with_the_rights_on_its_own_keys_and_channels_can_do_all_that_a_node_does() -> Tested
{
    let Some(server) = Redis::start(&[]).await? else {
        return Ok(());
    };
    let client = wanted_client();
    let sandbox = Sandbox::on(client, &server)
        .with("trust_empty_store", "true")
        .with("max_ttl_seconds", "20");
    let keys = format!("~{{{}:*", sandbox.name());
    let channels = format!("&{{{}:*", sandbox.name());
    let wake = format!("&{}:wake:*", sandbox.name());
    let rights = [&keys, &channels, &wake, "+@all", "-@dangerous", "+info"];
    let url = sandbox.at(&user(&server, &rights).await?);
    let node = Node::builder("g").url(&url).start().await?;
    let lead = node.election(ElectionConfig::new("x"));
    timeout(LONG, lead.campaign()).await??.resign().await?;
    timeout(LONG, node.lock("l").acquire())
        .await??
        .release()
        .await?;
    let mut shards = node.shards("k").await?;
    let shard = timeout(LONG, shards.next())
        .await?
        .expect("it is alone, and owns all");
    shard.save(7_u64).await?;
    assert_eq!(shard.load::<u64>().await?, Some(7));
    drop((shard, shards));
    node.shutdown().await?;
    Ok(())
}

/// F1: fenced writes are all applied or none, whichever of their commands the user may not run.
#[tokio::test]
async fn a_right_that_is_taken_away_stops_the_whole_batch() -> Tested {
    let Some(server) = Redis::start(&[]).await? else {
        return Ok(());
    };
    let client = wanted_client();
    let sandbox = Sandbox::on(client, &server).with("trust_empty_store", "true");
    let url = sandbox.at(&user(&server, &["~*", "&*", "+@all"]).await?);
    let backend = RedisBackend::connect(RedisConfig::from_url(&url)?).await?;
    let node = Node::builder("g").backend(backend.clone()).start().await?;
    let held = timeout(LONG, node.lock("l").acquire()).await??;
    server.ask(&["ACL", "SETUSER", "guest", "-xadd"]).await?;
    let writes = backend.fenced(&held).set("text", "x");
    let refused = writes.xadd("jobs", [("job", "1")]).apply().await;
    assert!(refused.is_err(), "{refused:?}");
    assert_eq!(server.ask(&["EXISTS", "text"]).await?.text(), "0");
    held.release().await?;
    node.shutdown().await?;
    Ok(())
}

/// Names and passwords may have any letters.
#[tokio::test]
async fn a_password_may_have_spaces_quotes_and_more() -> Tested {
    let Some(server) = Redis::start(&[]).await? else {
        return Ok(());
    };
    for (number, password) in ["a b", "it's", "say \"no\"", "\\x41", "%", "ü€", "a\tb"]
        .into_iter()
        .enumerate()
    {
        let name = format!("guest-{number}");
        let given = format!(">{password}");
        let rights = ["on", &given, "~*", "&*", "+@all"];
        server
            .ask(&[&["ACL", "SETUSER", &name], rights.as_slice()].concat())
            .await?;
        let bytes = password.bytes().map(|byte| format!("%{byte:02x}"));
        let (word, port) = (bytes.collect::<String>(), server.port());
        let client = wanted_client();
        let sandbox = Sandbox::on(client, &server);
        let url = sandbox.at(&format!("redis://{name}:{word}@127.0.0.1:{port}"));
        let connected = RedisBackend::connect(RedisConfig::from_url(&url)?);
        timeout(LONG, connected).await??;
        let wrong = sandbox.at(&format!("redis://{name}:{word}x@127.0.0.1:{port}"));
        let (error, _) = refusal(RedisConfig::from_url(&wrong)?).await;
        assert!(matches!(error, ConnectError::Refused { .. }), "{error:?}");
    }
    Ok(())
}

/// Such a user is not taken for the default one.
#[tokio::test]
async fn a_user_without_a_password_comes_as_that_user() -> Tested {
    let Some(server) = Redis::start(&[]).await? else {
        return Ok(());
    };
    let rights = ["on", "nopass", "~*", "&*", "+@all"];
    server
        .ask(&[&["ACL", "SETUSER", "open"], rights.as_slice()].concat())
        .await?;
    let port = server.port();
    let client = wanted_client();
    let sandbox = Sandbox::on(client, &server);
    let url = sandbox.at(&format!("redis://open@127.0.0.1:{port}"));
    let connected = RedisBackend::connect(RedisConfig::from_url(&url)?);
    let _backend = timeout(LONG, connected).await??;
    let clients = server.ask(&["CLIENT", "LIST"]).await?.text();
    assert!(clients.contains("user=open"), "{clients}");
    // This is how `redis-cli` writes a password in a URL.
    let url = sandbox.at(&format!("redis://{SECRET}@127.0.0.1:{port}"));
    let (error, text) = refusal(RedisConfig::from_url(&url)?).await;
    assert!(matches!(error, ConnectError::Refused { .. }), "{error:?}");
    assert!(text.contains("redis://:password@host"), "{text}");
    Ok(())
}
