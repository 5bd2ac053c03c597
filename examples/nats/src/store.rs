//! Stores leases, members, assignments and checkpoints in a key-value bucket.

use std::time::SystemTime;

use async_nats::jetstream::kv::{self, Operation, UpdateErrorKind};
use async_nats::{Client, jetstream};
use coordinator_backend_kit::{Record, RecordStore};
use coordinator_core::{BoxError, Bytes, async_trait};
use futures_util::StreamExt as _;

/// A record store to pass to `RecordBackend::connect`.
#[derive(Debug)]
pub struct NatsStore {
    client: Client,
    bucket: kv::Store,
}

impl NatsStore {
    /// Opens the bucket, creating it if needed.
    pub async fn connect(url: &str, bucket: &str) -> Result<Self, BoxError> {
        let client = async_nats::connect(url).await?;
        // Have the server republish each write, which is cheaper than creating a consumer for each
        // watch.
        let republish = Some(jetstream::stream::Republish {
            source: format!("$KV.{bucket}.>"),
            destination: format!("changed.{bucket}.>"),
            headers_only: true,
        });
        // Create the underlying stream directly because `create_key_value` allows stale reads from
        // replicas.
        let config = jetstream::stream::Config {
            name: format!("KV_{bucket}"),
            subjects: vec![format!("$KV.{bucket}.>")],
            max_messages_per_subject: 1,
            republish,
            ..Default::default()
        };
        let streams = jetstream::new(client.clone());
        streams.create_stream(config).await?;
        let bucket = streams.get_key_value(bucket).await?;
        Ok(Self { client, bucket })
    }

    async fn entry(&self, name: &str) -> Result<Option<kv::Entry>, BoxError> {
        Ok(self.bucket.entry(name).await?)
    }
}

#[async_trait]
impl RecordStore for NatsStore {
    async fn load(&self, name: &str) -> Result<Option<Record>, BoxError> {
        let entry = self.entry(name).await?.filter(|entry| entry.operation == Operation::Put);
        Ok(entry.map(|kv::Entry { revision, value, .. }| Record { revision, value }))
    }

    async fn swap(
        &self,
        name: &str,
        expected: Option<u64>,
        value: Bytes,
    ) -> Result<bool, BoxError> {
        let revision = match expected {
            Some(revision) => revision,
            // Deleting a key leaves a delete marker, so the update has to use the marker's
            // revision.
            None => match self.entry(name).await? {
                Some(entry) if entry.operation == Operation::Put => return Ok(false),
                marker => marker.map_or(0, |marker| marker.revision),
            },
        };
        match self.bucket.update(name, value, revision).await {
            Ok(_) => Ok(true),
            Err(error) if error.kind() == UpdateErrorKind::WrongLastRevision => Ok(false),
            Err(error) => Err(error.into()),
        }
    }

    /// NATS has no API for the server time, so this writes a key and reads back its timestamp.
    async fn now(&self) -> Result<SystemTime, BoxError> {
        self.bucket.put("clock", Bytes::new()).await?;
        let entry = self.entry("clock").await?.ok_or("the bucket was emptied")?;
        Ok(entry.created.into())
    }

    async fn watch(&self, name: &str, known: Option<u64>) -> Result<(), BoxError> {
        // Subscribe before reading, so that no write is missed in between.
        let subject = format!("changed.{}.{name}", self.bucket.name);
        let mut changes = self.client.subscribe(subject).await?;
        if self.load(name).await?.map(|record| record.revision) == known {
            changes.next().await;
        }
        Ok(())
    }
}
