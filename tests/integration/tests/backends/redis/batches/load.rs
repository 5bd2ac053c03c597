//! The number of scripts that idle elections run.

use std::time::{Duration, Instant};

use coordinator_harness::Redis;
use coordinator_harness::redis::Space;
use coordinator_node::{Backend, ElectionConfig, Node};
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::redis::costs::count;
use crate::redis::fixture::{locks, trusting, until};

/// D4, D5. The budget grows with the elapsed time, so a slow machine doesn't fail the test.
#[tokio::test]
async fn many_idle_elections_share_their_scripts_even_if_the_runtime_stalls() -> anyhow::Result<()>
{
    const ELECTIONS: usize = 1_000;
    const TTL: Duration = Duration::from_secs(6);
    let Some(server) = Redis::start(&[]).await? else {
        return Ok(());
    };
    let space = Space::at(server.url());
    let (mut nodes, mut campaigns, mut leaderships) = (Vec::new(), JoinSet::new(), Vec::new());
    for _ in 0..2 {
        let backend = Backend { locks: Some(locks(trusting(&space)).await), ..Backend::default() };
        let node = Node::builder("g").backend(backend).start().await?;
        for number in 0..ELECTIONS {
            let mut config = ElectionConfig::new(format!("e{number}"));
            config.ttl = Some(TTL);
            let election = node.election(config);
            campaigns.spawn(async move { election.campaign().await });
        }
        while leaderships.len() < ELECTIONS {
            leaderships.push(campaigns.join_next().await.expect("a campaign")??);
        }
        nodes.push(node);
    }
    until("all standbys are queued", async || {
        let keys = space.keys().expect("the keys");
        keys.iter().filter(|key| key.contains(":line:")).count() == ELECTIONS
    })
    .await;
    let started = Instant::now();
    let stalls = async {
        while started.elapsed() < TTL * 2 {
            std::thread::sleep(Duration::from_millis(300));
            sleep(Duration::from_millis(200)).await;
        }
    };
    let scripts = count(&server, stalls).await["evalsha"];
    // Without batching, this would be about 1,000 per second.
    assert!(scripts <= 60 * started.elapsed().as_secs(), "{scripts}");
    assert!(campaigns.try_join_next().is_none(), "a leader was replaced");
    Ok(())
}
