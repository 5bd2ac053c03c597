//! Holds, awaits or watches one lease, for `tests/backends/wakeups.rs`.
//!
//! `cargo xtask beside` also runs the last release's copy of this program, so keep its arguments and
//! output compatible. Its arguments are a URL and `lock`, `permit` or `election`.
//!
//! | Command | Output |
//! |---|---|
//! | `acquire` | `waiting` once it has had time to start waiting, then `acquired` |
//! | `release` | `released` |
//! | `watch` | `held` or `free`, now and after every change |
#![allow(clippy::print_stdout, reason = "the test reads this program's output")]

use std::any::Any;
use std::pin::pin;
use std::{env, io};

use coordinator_core::{Key, LockBackend};
use coordinator_node::Node;
use futures_util::FutureExt as _;

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

const NAME: &str = "x";
/// More requests than any kind of lease makes before it waits.
const REQUESTS_BEFORE_WAIT: usize = 16;

#[tokio::main]
async fn main() -> Result<()> {
    let [_, url, kind] = &env::args().collect::<Vec<_>>()[..] else {
        return Err("usage: lease-client URL lock|permit|election".into());
    };
    let backend = coordinator_node::connect(url).await?;
    let locks = backend.locks.clone().ok_or("the store has no locks")?;
    let node = Node::builder("fleet").backend(backend).start().await?;
    let (key, mut guard) = (Key::scoped(node.group(), "lock", NAME), None);
    println!("ready");
    for command in io::stdin().lines() {
        match (command?.as_str(), kind.as_str()) {
            ("acquire", _) => {
                let waiting = report_waiting(&*locks, &key);
                guard = Some(tokio::try_join!(Box::pin(acquire(&node, kind)), waiting)?);
                println!("acquired");
            }
            ("release", _) => {
                drop(guard.take());
                println!("released");
            }
            ("watch", "election") => observe(&node).await,
            ("watch", "lock") => watch(&*locks, &key).await?,
            (command, _) => return Err(format!("cannot {command} a {kind}").into()),
        }
    }
    Ok(())
}

async fn acquire(node: &Node, kind: &str) -> Result<Box<dyn Any>> {
    Ok(match kind {
        "election" => Box::new(node.election(NAME).campaign().await?),
        "permit" => Box::new(node.semaphore(NAME, 1).acquire().await?),
        _ => Box::new(node.lock(NAME).acquire().await?),
    })
}

async fn report_waiting(locks: &dyn LockBackend, key: &Key) -> Result<()> {
    for _ in 0..REQUESTS_BEFORE_WAIT {
        locks.holder(key).await?;
    }
    println!("waiting");
    Ok(())
}

async fn observe(node: &Node) {
    let mut observer = node.election(NAME).observe();
    report_state(observer.current().is_some());
    while observer.changed().await {
        report_state(observer.current().is_some());
    }
}

async fn watch(locks: &dyn LockBackend, key: &Key) -> Result<()> {
    loop {
        let mut changed = pin!(locks.changed(key));
        let is_pending = changed.as_mut().now_or_never().is_none();
        report_state(locks.holder(key).await?.is_some());
        if is_pending {
            changed.await?;
        }
    }
}

fn report_state(is_held: bool) {
    println!("{}", if is_held { "held" } else { "free" });
}
