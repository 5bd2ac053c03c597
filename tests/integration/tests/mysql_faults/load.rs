//! A large group.

use coordinator_node::Node;
use tokio::time::Instant;

use crate::kit::{LONG_TTL, Sandbox, Store as _, Tested, until_answer};

/// G9: each member has its own connections, like a separate process.
#[tokio::test(flavor = "multi_thread")]
async fn two_hundred_members_all_see_each_other() -> Tested {
    const MEMBERS: usize = 200;
    for sandbox in Sandbox::each() {
        // One unoptimized process does the polling of 200, and must stay below 1,024 open files.
        let url = sandbox
            .with("poll_interval", "1s")
            .with("max_connections", "2")
            .url();
        let (began, mut nodes) = (Instant::now(), Vec::new());
        for _ in 0..MEMBERS {
            nodes.push(Node::builder("g").url(&url).ttl(LONG_TTL).start().await?);
        }
        let views: Vec<_> = nodes.iter().map(Node::members).collect();
        let settled = async || Ok(views.iter().all(|it| it.current().len() == MEMBERS));
        until_answer(true, "every member sees all the others", settled).await?;
        println!(
            "{MEMBERS} members started and settled in {:?}",
            began.elapsed()
        );
    }
    Ok(())
}
