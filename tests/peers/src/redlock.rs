//! Redlock on one Redis server, with the default retry delay of `rslock`.

use std::sync::Arc;

use anyhow::{Context as _, Result};
use rslock::{Lock, LockManager};
use tokio::sync::Mutex;
use tokio::time::sleep;

use crate::protocol::{Client, TTL};

pub(crate) struct Redlock {
    manager: LockManager,
    name: String,
    held: Arc<Mutex<Option<Lock>>>,
}

impl Redlock {
    pub(crate) fn start(url: &str, name: &str) -> Self {
        let held = Arc::default();
        tokio::spawn(renew(Arc::clone(&held)));
        Self { manager: LockManager::new(vec![url]), name: name.to_owned(), held }
    }
}

impl Client for Redlock {
    type Guard = ();

    async fn acquire(&self) -> Result<()> {
        let lock = self.manager.acquire_no_guard(self.name.as_bytes(), TTL).await?;
        *self.held.lock().await = Some(lock);
        Ok(())
    }

    async fn release(&self, (): ()) -> Result<()> {
        let lock = self.held.lock().await.take();
        lock.context("the lock is not held")?.release().await;
        Ok(())
    }
}

/// Extends the lock as often as Coordinator renews a lease.
async fn renew(held: Arc<Mutex<Option<Lock>>>) {
    loop {
        sleep(TTL / 3).await;
        if let Some(lock) = &*held.lock().await
            && let Err(error) = lock.lock_manager.extend(lock, TTL).await
        {
            eprintln!("cannot extend the Redlock lock: {error}");
        }
    }
}
