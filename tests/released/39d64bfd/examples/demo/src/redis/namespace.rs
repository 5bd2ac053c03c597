//! A temporary namespace for one run.

use coordinator_examples::Space;
use coordinator_redis::RedisBackend;

use super::stored_data::StoredData;
use crate::on_store::Sandbox;

/// A namespace created by this process.
pub(crate) struct Namespace {
    space: Space,
    redis: RedisBackend,
}

impl Sandbox for Namespace {
    const STORE: &'static str = "Redis";
    const KIND: &'static str = "namespace";
    type StoredData = StoredData;

    async fn create(url: &str) -> anyhow::Result<Self> {
        let space = Space::new(url, "coordinator_demo")?;
        let redis = RedisBackend::connect(space.config()?).await?;
        Ok(Self { space, redis })
    }

    fn name(&self) -> &str {
        self.space.name()
    }

    fn stored_data(&self) -> StoredData {
        StoredData::new(self.redis.clone(), self.space.client().clone())
    }

    async fn remove(self) -> anyhow::Result<()> {
        // Stop the backend first because it may still write.
        drop(self.redis);
        self.space.remove().await
    }
}
