//! A lock alone cannot stop a writer that was paused while holding it. The resource must check the
//! fencing token, and reject any token lower than the highest it has seen.
//!
//! `cargo run --example lock_fencing`
#![allow(clippy::print_stdout, reason = "examples print their results")]

use std::time::Duration;

use anyhow::ensure;
use coordinator_memory::MemoryStore;
use coordinator_node::{FencingToken, Node};
use tokio::time::sleep;

/// Represents any protected resource, such as a table with a token column or a file service.
#[derive(Debug, Default)]
struct Account {
    balance: i64,
    fence: Option<FencingToken>,
}

impl Account {
    /// Equivalent to `update accounts set balance = $1, fence = $2 where fence <= $2`.
    fn write(&mut self, balance: i64, token: FencingToken) -> Result<(), String> {
        if self.fence > Some(token) {
            return Err(format!("token {token} is stale; the current fence is {:?}", self.fence));
        }
        self.balance = balance;
        self.fence = Some(token);
        Ok(())
    }
}

// Time is virtual here, so sleeps take no real time.
#[tokio::main(flavor = "current_thread", start_paused = true)]
async fn main() -> anyhow::Result<()> {
    let store = MemoryStore::new();
    let start = async |name: &str| {
        Node::builder("bank").member(name).backend(store.connect(name)).start().await
    };
    let a = start("a").await?;
    let b = start("b").await?;
    let mut account = Account::default();

    let held = a.lock("account/42").acquire().await?;
    let token = held.token()?;
    println!("a acquired the lock with token {token} and is about to write 100");

    // Pause node a. It can't renew the lease and doesn't notice it expiring.
    store.link("a").pause();
    println!("a is frozen");
    let successor = b.lock("account/42").acquire().await?;
    account.write(250, successor.token()?).map_err(anyhow::Error::msg)?;
    println!("b acquired the lock with token {} and wrote 250", successor.token()?);

    store.link("a").resume();
    sleep(Duration::from_secs(1)).await;
    // The guard reports the loss the next time node a calls `token()`.
    let lost = held.token();
    println!("a resumed and checked its guard: {lost:?}");
    ensure!(lost.is_err(), "the guard returned a token for an expired lease");
    // A write that was already in flight is rejected by the resource's token check.
    let late = account.write(100, token);
    println!("a's delayed write returned {late:?}");
    ensure!(late.is_err(), "a stale token was accepted");
    ensure!(account.balance == 250, "b's write was overwritten");

    successor.release().await?;
    drop(held);
    a.shutdown().await?;
    b.shutdown().await?;
    Ok(())
}
