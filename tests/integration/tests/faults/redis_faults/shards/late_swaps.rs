//! Swaps that Redis runs after the client has timed out.

use std::collections::BTreeMap;
use std::sync::Arc;

use coordinator_core::{
    AssignmentError, AssignmentStore, Group, Keyspace, StoredDocument, Swap, Swapped, async_trait,
};
use coordinator_harness::{Direction, Mode, Proxy};
use coordinator_intercept::{Interceptor, intercept_with};
use coordinator_node::{Node, NodeBuilder};
use tokio::sync::watch;
use tokio::time::timeout;

use crate::redis_faults::kit::{LONG, Sandbox, Store as _, Tested};

/// What the planner has last done about a swap.
#[derive(Clone, Copy, PartialEq)]
enum Progress {
    Stored,
    Sent,
    Reloaded,
}

/// Sends swaps over their own connection, so that a proxy can hold them and nothing else.
struct SwapRoute {
    store: Arc<dyn AssignmentStore>,
    progress: watch::Sender<Progress>,
}

#[async_trait]
impl Interceptor for SwapRoute {
    async fn swap(&self, _: &dyn AssignmentStore, swap: &Swap) -> Result<Swapped, AssignmentError> {
        self.progress.send_replace(Progress::Sent);
        let answer = self.store.swap(swap).await?;
        self.progress.send_replace(Progress::Stored);
        Ok(answer)
    }

    /// Shard runners call `reload` instead, once they have a copy of the document.
    async fn load_assignment(
        &self,
        store: &dyn AssignmentStore,
        group: &Group,
        keyspace: &Keyspace,
    ) -> Result<Option<StoredDocument>, AssignmentError> {
        let document = store.load(group, keyspace).await?;
        if keyspace.as_str() == "mail" && *self.progress.borrow() == Progress::Sent {
            self.progress.send_replace(Progress::Reloaded);
        }
        Ok(document)
    }
}

/// The token of each member's running shard.
type Tokens = watch::Sender<BTreeMap<&'static str, u64>>;

async fn start(builder: NodeBuilder, name: &'static str, tokens: &Tokens) -> Tested<Node> {
    let node = builder.member(name).start().await?;
    let tokens = tokens.clone();
    tokio::spawn(node.sharding("mail").run_dense(async move |shard| {
        let token = shard.token()?.get();
        tokens.send_modify(|tokens| _ = tokens.insert(name, token));
        shard.draining().await;
        tokens.send_modify(|tokens| _ = tokens.remove(name));
        Ok(())
    }));
    Ok(node)
}

mod extended {
    use super::*;

    /// S14: Redis still runs a script whose client has given up on it.
    #[tokio::test]
    async fn s14_a_dense_fleet_resumes_after_a_swap_that_lands_late() -> Tested {
        for sandbox in Sandbox::each() {
            let proxy = Proxy::before(sandbox.server()).await?;
            let store = coordinator_node::connect(&sandbox.through(&proxy)).await?.assignments;
            let (progress, mut planner) = watch::channel(Progress::Stored);
            let route = SwapRoute { store: store.expect("Redis stores assignments"), progress };
            let backend = coordinator_node::connect(&sandbox.url()).await?;
            let backend = intercept_with(backend, Arc::new(route));
            let direct = || Node::builder("g").url(sandbox.url());

            let (tokens, mut running) = watch::channel(BTreeMap::new());
            let a = start(Node::builder("g").backend(backend), "a", &tokens).await?;
            timeout(LONG, running.wait_for(|it| it.len() == 1)).await??;
            let b = start(direct(), "b", &tokens).await?;
            let split = timeout(LONG, running.wait_for(|it| it.len() == 2)).await??["b"];
            timeout(LONG, planner.wait_for(|it| *it == Progress::Stored)).await??;

            proxy.set(Direction::ToServer, Mode::Hold);
            let c = start(direct(), "c", &tokens).await?;
            timeout(LONG, planner.wait_for(|it| *it != Progress::Stored)).await??;
            c.shutdown().await?;
            timeout(LONG, planner.wait_for(|it| *it == Progress::Reloaded)).await??;
            proxy.set(Direction::ToServer, Mode::Pass);

            // Only the late swap can have ended the first split.
            let resumed =
                running.wait_for(|it| it.values().filter(|token| **token > split).count() == 2);
            timeout(LONG, resumed).await.expect("both members should get a new shard")?;
            b.shutdown().await?;
            a.shutdown().await?;
        }
        Ok(())
    }
}
