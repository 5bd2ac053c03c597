//! Failed connections and unsuitable servers.

use coordinator_harness::Redis;
use coordinator_node::StartError;
use coordinator_redis::{ConnectError, RedisConfig};
use coordinator_servers::Port;

use super::fake::Fake;
use super::{SECRET, refusal, start_refusal};
use crate::kit::{Sandbox, Tested, wanted_client, with_client};

#[tokio::test]
async fn a_wrong_password_or_none_says_where_to_look() -> Tested {
    let Some(server) = Redis::start(&[]).await? else {
        return Ok(());
    };
    let client = wanted_client();
    let sandbox = Sandbox::on(client, &server);
    for who in [
        format!(":{SECRET}@"),
        format!("nobody:{SECRET}@"),
        String::new(),
    ] {
        let wrong = sandbox.at(&format!("redis://{who}127.0.0.1:{}", server.port()));
        let (error, text) = refusal(RedisConfig::from_url(&wrong)?).await;
        assert!(matches!(error, ConnectError::Refused { .. }), "{error:?}");
        assert!(text.contains("password"), "{text}");
        assert!(!error.is_transient(), "{error:?}");
        let (error, text) = start_refusal(&wrong).await;
        assert!(matches!(error, StartError::Connect(_)), "{error:?}");
        assert!(text.contains("password"), "{text}");
    }
    Ok(())
}

#[tokio::test]
async fn a_server_of_version_6_0_is_too_old() -> Tested {
    let client = wanted_client();
    let fake = Fake::of_version("6.0.16").await?;
    let url = with_client(&fake.url(), client);
    let (error, text) = refusal(RedisConfig::from_url(&url)?).await;
    assert!(matches!(error, ConnectError::TooOld { .. }), "{error:?}");
    assert!(text.contains("6.0.16") && text.contains("6.2"), "{text}");
    Ok(())
}

/// I7: Redis Cloud and Redis Software don't let scripts call `INFO`.
#[tokio::test]
async fn a_server_that_forbids_info_in_scripts_is_refused_with_the_reason() -> Tested {
    let fake = Fake::of_version("7.4.0").await?;
    let url = with_client(&fake.url(), wanted_client());
    let (error, text) = refusal(RedisConfig::from_url(&url)?).await;
    assert!(!error.is_transient(), "{error:?}");
    assert!(
        text.contains("`INFO`") && text.contains("Redis Cloud"),
        "{text}"
    );
    Ok(())
}

/// A server that is loading its data tells every client so, and the error says to try again.
#[tokio::test]
async fn a_server_that_is_loading_is_transient_and_says_so() -> Tested {
    let client = wanted_client();
    let words = "-LOADING Redis is loading the dataset in memory\r\n";
    let fake = Fake::that_answers(words).await?;
    let url = with_client(&fake.url(), client);
    let (error, text) = refusal(RedisConfig::from_url(&url)?).await;
    assert!(error.is_transient(), "{error:?}");
    assert!(text.contains("still loads its data: try again"), "{text}");
    assert!(matches!(error, ConnectError::Unusable { .. }), "{error:?}");
    Ok(())
}

/// This error is permanent, so the node must not wait for it to pass.
#[tokio::test]
async fn a_database_that_the_server_lacks_is_reported_and_not_waited_for() -> Tested {
    let Some(server) = Redis::start(&[]).await? else {
        return Ok(());
    };
    let client = wanted_client();
    let url = Sandbox::on(client, &server).at(&format!("{}/99", server.url()));
    let (error, text) = refusal(RedisConfig::from_url(&url)?).await;
    assert!(matches!(error, ConnectError::Declined { .. }), "{error:?}");
    assert!(!error.is_transient(), "{error:?}");
    assert!(
        text.contains("DB index is out of range") && text.contains("`databases`"),
        "{text}"
    );
    Ok(())
}

/// These are the texts of Redis 7.0.15. A full server is a transient error, and protected mode is a permanent one.
#[tokio::test]
async fn a_server_that_admits_nobody_says_why() -> Tested {
    let denied = "-DENIED Redis is running in protected mode because protected mode is enabled and no password is \
                  set for the default user. In this mode connections are only accepted from the loopback interface.\r\n";
    let full = "-ERR max number of clients reached\r\n";
    let client = wanted_client();
    for (words, is_transient, parts) in [
        (denied, false, ["protected mode", "`requirepass`"]),
        (full, true, ["max number of clients", "`maxclients`"]),
    ] {
        let fake = Fake::that_turns_away(words).await?;
        // With the number of a database, clients send one request more.
        for database in ["", "/1"] {
            let url = with_client(&format!("{}{database}", fake.url()), client);
            let (error, text) = refusal(RedisConfig::from_url(&url)?).await;
            assert_eq!(error.is_transient(), is_transient, "{error:?}");
            assert!(parts.iter().all(|part| text.contains(part)), "{text}");
            assert!(!text.contains("rediss"), "{text}");
        }
    }
    Ok(())
}

/// Redis 5 echoes an unknown command, including the password. Later versions and proxies quote it differently.
#[tokio::test]
async fn a_server_without_hello_is_too_old_and_shows_no_password() -> Tested {
    let client = wanted_client();
    for words in [
        "-ERR unknown command `HELLO`, with args beginning with: `3`, `AUTH`, `default`, `open-sesame`, \r\n",
        "-ERR unknown command 'HELLO', with args beginning with: '3' 'AUTH' 'default' 'open-sesame' \r\n",
        "-ERR unknown command 'HELLO'\r\n",
    ] {
        let fake = Fake::that_answers(words).await?;
        let url = fake
            .url()
            .replace("redis://", &format!("redis://:{SECRET}@"));
        let (error, text) = refusal(RedisConfig::from_url(&with_client(&url, client))?).await;
        assert!(matches!(error, ConnectError::TooOld { .. }), "{error:?}");
        assert!(text.contains("`HELLO`") && text.contains("6.2"), "{text}");
    }
    Ok(())
}

#[tokio::test]
async fn a_bad_port_a_bad_parameter_and_a_connection_string_are_rejected() -> Tested {
    let unused = Port::free()?;
    let address = format!("127.0.0.1:{}", unused.number());
    for url in [
        format!("redis://:{SECRET}@127.0.0.1:port"),
        format!("redis://:{SECRET}@{address}?max_ttl_seconds=long"),
        format!("redis://:{SECRET}@{address}?no_such_word=1"),
    ] {
        let (_, text) = start_refusal(&url).await;
        assert!(!text.contains("check that it runs"), "{text}");
    }
    // This is the format that Azure shows. It must not be looked up as a host name.
    let azure = format!("redis://{address},password={SECRET},ssl=False");
    let (error, text) = refusal(azure.as_str()).await;
    assert!(matches!(error, ConnectError::BadUrl { .. }), "{error:?}");
    assert!(text.contains("rediss://:PASSWORD@HOST:6380"), "{text}");
    Ok(())
}

/// The server does not support scripts. That is not a permission error, and waiting does not help.
#[tokio::test]
async fn a_server_that_lacks_a_command_is_no_refusal_of_the_user() -> Tested {
    let Some(server) = Redis::start(&[("rename-command", "EVALSHA \"\"")]).await? else {
        return Ok(());
    };
    let client = wanted_client();
    let url = Sandbox::on(client, &server).url();
    let (error, text) = refusal(RedisConfig::from_url(&url)?).await;
    assert!(matches!(error, ConnectError::Rejected { .. }), "{error:?}");
    assert!(text.contains("EVALSHA") && text.contains("proxy"), "{text}");
    assert!(!error.is_transient(), "{error:?}");
    Ok(())
}
