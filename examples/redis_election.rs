//! A Raft-style election over Redis pub/sub, with no lease in Redis. Three voters elect one leader,
//! and two of them replace it when it crashes. The last voter is a minority, so it never leads.
//!
//! `cargo run --example redis_election redis://user:password@host:port`
#![allow(clippy::print_stdout, reason = "examples print their results")]

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::mpsc::{self, Sender};
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context, ensure};
use coordinator_examples::Space;
use coordinator_node::{Backend, ElectionConfig, Leadership, Node, Quorum};
use coordinator_redis::RedisBackend;
use tokio::runtime::{Builder, Runtime};

const VOTERS: [&str; 3] = ["a", "b", "c"];
const TTL: Duration = Duration::from_secs(1);

/// Connects with only the bus, to show that the election needs nothing else. In your own code,
/// `Node::builder("edge").member(name).url(url)` is enough.
async fn connect(space: &Space, name: &str) -> anyhow::Result<Node> {
    let redis = Backend::from(RedisBackend::connect(space.config()?).await?);
    let bus_only = Backend { bus: redis.bus, ..Backend::default() };
    Ok(Node::builder("edge").member(name).backend(bus_only).start().await?)
}

/// Every voter runs this function. It reports each term that it wins.
async fn campaign(node: Node, elected: Sender<Arc<Leadership>>) -> anyhow::Result<()> {
    let config = ElectionConfig::new("router").ttl(TTL).by_vote(Quorum::fixed(VOTERS));
    let election = node.election(config);
    loop {
        let term = Arc::new(election.campaign().await?);
        println!("{} was elected with token {}", node.id(), term.token()?);
        elected.send(term.clone()).ok();
        term.lost().await;
    }
}

/// Creates a runtime, which stands in for a process. Dropping it is a crash.
fn process() -> std::io::Result<Runtime> {
    Builder::new_multi_thread().worker_threads(1).enable_all().build()
}

fn leaders(terms: &[Arc<Leadership>]) -> usize {
    terms.iter().filter(|term| term.token().is_ok()).count()
}

fn demonstrate(space: &Space) -> anyhow::Result<()> {
    let (sender, elected) = mpsc::channel();
    let mut processes = BTreeMap::new();
    for name in VOTERS {
        let process = process()?;
        let node = process.block_on(connect(space, name))?;
        process.spawn(campaign(node, sender.clone()));
        processes.insert(name, process);
    }

    let mut terms = Vec::new();
    while processes.len() > 1 {
        let term = elected
            .recv_timeout(20 * TTL)
            .context("a majority is running, but elected no leader")?;
        terms.push(term);
        sleep(2 * TTL); // gives the other candidates time to campaign
        terms.extend(elected.try_iter());
        ensure!(leaders(&terms) <= 1, "there are several leaders");

        let leader = terms.last().context("no term")?.term().leader;
        println!("{leader} crashes");
        processes.remove(leader.as_str());
    }

    sleep(4 * TTL); // long enough for a failover
    terms.extend(elected.try_iter());
    ensure!(leaders(&terms) == 0, "a minority elected a leader");
    let tokens = terms.iter().map(|term| term.term().token);
    ensure!(tokens.is_sorted_by(|a, b| a < b), "a token didn't increase");
    println!("the last voter has no majority, so there is no leader");
    Ok(())
}

fn main() -> anyhow::Result<()> {
    let space = Space::from_args()?;
    let result = demonstrate(&space);
    let cleanup = process()?.block_on(space.remove());
    result.and(cleanup)
}
