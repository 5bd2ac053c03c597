//! A temporary schema for one run.

use anyhow::Context;
use coordinator_examples::Scratch;
use coordinator_postgres::PostgresBackend;

use super::stored_data::{self, StoredData};
use crate::on_store::Sandbox;

/// A schema that this process has created.
pub(crate) struct Schema {
    scratch: Scratch,
    postgres: PostgresBackend,
}

impl Sandbox for Schema {
    const STORE: &'static str = "Postgres";
    const KIND: &'static str = "schema";
    type StoredData = StoredData;

    /// Creates the schema with Coordinator's tables and the demo's own.
    async fn create(url: &str) -> anyhow::Result<Self> {
        let scratch = Scratch::new(url, "coordinator_demo")?;
        let config = scratch.config()?.application_name("coordinator demo");
        let postgres = PostgresBackend::connect(config).await?;
        let schema = Self { scratch, postgres };
        if let Err(error) = stored_data::create(schema.scratch.pool()).await {
            schema.remove().await?;
            return Err(error).context("cannot create the demo tables");
        }
        Ok(schema)
    }

    fn name(&self) -> &str {
        self.scratch.schema()
    }

    fn stored_data(&self) -> StoredData {
        StoredData::new(&self.postgres, self.scratch.pool().clone())
    }

    async fn remove(self) -> anyhow::Result<()> {
        // Close the backend's sessions first.
        drop(self.postgres);
        self.scratch.remove().await
    }
}
