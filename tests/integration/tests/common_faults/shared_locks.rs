//! Semaphores, read-write locks and multi-locks under contention.

use coordinator_node::{AcquireError, Node};
use futures_util::future::try_join_all;
use tokio::sync::{Mutex, RwLock};
use tokio::time::{sleep, timeout};

use crate::kit::{LONG, LONG_TTL, Sandbox, Store as _, Tested, ms};

/// Q1, Q2, Q5, Q6. Each holder also takes a local lock, which fails if two holders overlap.
#[tokio::test]
async fn conflicting_holders_never_overlap() -> Tested {
    for sandbox in Sandbox::each_kind_of_lease() {
        let sandbox = sandbox.with_long_ttl();
        let start = || Node::builder("g").url(sandbox.url()).ttl(LONG_TTL).start();
        let (a, b) = (start().await?, start().await?);
        let (slots, index, accounts) = ([(); 2].map(Mutex::new), RwLock::new(()), Mutex::new(()));
        let client = async |(node, names): (&Node, [&str; 2])| -> Tested {
            let permit = node.semaphore("gpu", 2).acquire().await?;
            hold(slots[usize::from(permit.slot())].try_lock()?).await;
            permit.release().await?;
            let reader = node.rw_lock("index").read().acquire().await?;
            hold(index.try_read()?).await;
            reader.release().await?;
            let writer = node.rw_lock("index").write().acquire().await?;
            hold(index.try_write()?).await;
            writer.release().await?;
            let both = node.locks(names).acquire().await?;
            hold(accounts.try_lock()?).await;
            Ok(both.release().await?)
        };
        let clients = [(&a, ["x", "y"]), (&b, ["y", "x"])].repeat(3);
        timeout(LONG, try_join_all(clients.into_iter().map(client))).await??;

        let permit = a.semaphore("gpu", 3).acquire().await?;
        let other = b.semaphore("gpu", 2).acquire().await;
        assert!(
            matches!(other, Err(AcquireError::Rejected { .. })),
            "{other:?}"
        );
        permit.release().await?;
        a.shutdown().await?;
        b.shutdown().await?;
    }
    Ok(())
}

async fn hold<T>(_guard: T) {
    sleep(ms(10)).await;
}
