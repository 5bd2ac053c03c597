//! Leaders whose connections are closed.

use coordinator_core::Key;
use coordinator_harness::process::now;
use coordinator_harness::{Direction, Mode, Proxy};
use tokio::time::timeout;

use crate::redis_faults::common::elections::candidate;
use crate::redis_faults::kit::{
    LONG, LONG_TTL, PERSISTENT, Sandbox, Store as _, Tested, before_expiry, holds, ms,
    one_at_a_time, until_confirmed,
};
use crate::redis_faults::on_servers::bus_cuts::until_it_succeeds;

/// E6: the leader's connections are killed or reset. Leases aren't tied to connections, so the
/// leader reconnects within its trust window and keeps leading.
#[tokio::test]
async fn e6_a_leader_survives_killed_connections() -> Tested {
    for (server, sandbox) in Sandbox::each_on(PERSISTENT).await? {
        let sandbox = sandbox.with("trust_empty_store", "true");
        let proxy = Proxy::before(sandbox.server()).await?;
        let start = |name, url: String| candidate(name, &url, LONG_TTL);
        let mut members = vec![start("a", sandbox.through(&proxy))?];
        members[0].until("elected x").await?;
        members.push(start("b", sandbox.url())?);
        sandbox.until_waiting(1).await?;
        for round in 0..6 {
            let cut = now();
            match round % 3 {
                0 => proxy.reset_all().await,
                1 => proxy.close_all().await,
                _ => {
                    server.ask(&["CLIENT", "KILL", "TYPE", "normal"]).await?;
                    server.ask(&["CLIENT", "KILL", "TYPE", "pubsub"]).await?;
                }
            }
            until_confirmed(&mut members, "x", LONG_TTL, cut).await?;
        }
        for member in &mut members {
            assert_eq!(member.count("lost x").await, 0, "{}", member.name);
        }
        members[0].send("resign x")?;
        members[1].until("elected x").await?;
        let all = holds(&mut members, "x").await;
        one_at_a_time(&all, 2);
        before_expiry(&all);
    }
    Ok(())
}

/// The subscriber connection stays up, so only callers can trigger a reconnect. Each caller's
/// timeout covers its request, but not a full handshake.
#[tokio::test]
async fn callers_with_short_timeouts_still_reconnect() -> Tested {
    for (server, sandbox) in Sandbox::each_alone().await? {
        let proxy = Proxy::before(sandbox.server()).await?;
        let backend = coordinator_node::connect(&sandbox.through(&proxy)).await?;
        let (locks, key) = (backend.locks.expect("locks"), Key::new("k"));
        locks.holder(&key).await?;
        proxy.set(Direction::Both, Mode::Delay(ms(100)));
        server.ask(&["CLIENT", "KILL", "TYPE", "normal"]).await?;
        let asked = until_it_succeeds(ms(350), || locks.holder(&key));
        assert!(timeout(LONG, asked).await.is_ok(), "{sandbox}");
    }
    Ok(())
}
