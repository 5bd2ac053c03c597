//! A command connection that uses the `redis` crate.

use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use coordinator_backend_kit::StoreError;
use redis::aio::{ConnectionLike as _, MultiplexedConnection};
use redis::{Cmd, Pipeline, RedisError};

use super::errors::command_error;
use crate::client::error_codes::ClassifiedError;
use crate::client::library::CallConnection;
use crate::client::{PipelineResults, PubSubMode, is_replica};
use crate::reply::Value;

pub(super) struct Connection {
    multiplexed: MultiplexedConnection,
    is_broken: AtomicBool,
}

impl Connection {
    pub(super) fn new(multiplexed: MultiplexedConnection) -> Self {
        Self { multiplexed, is_broken: AtomicBool::new(false) }
    }

    /// Returns whether the server is a replica. A server that rejects `INFO` is assumed to be a
    /// primary. If that assumption is wrong, the first write fails with `READONLY`.
    pub(super) async fn is_replica(&mut self) -> Result<bool, RedisError> {
        match request(&mut self.multiplexed, redis::cmd("INFO").arg("replication")).await {
            Ok(reply) => Ok(read(reply).is_ok_and(|info| info.text().is_ok_and(is_replica))),
            Err(error) if error.code().is_some() => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Classifies an error and marks the connection as broken if necessary.
    fn handle_error(&self, error: RedisError) -> StoreError {
        let ClassifiedError { error, is_broken } = command_error(error);
        self.is_broken.fetch_or(is_broken, Ordering::Relaxed);
        error
    }
}

impl CallConnection for Connection {
    fn is_broken(&self) -> bool {
        self.is_broken.load(Ordering::Relaxed)
    }

    async fn eval(&self, words: Vec<Bytes>) -> Result<Option<Value>, StoreError> {
        match request(&mut self.multiplexed.clone(), &command(&words)).await {
            Ok(value) => read(value).map(Some),
            Err(error) if error.code() == Some("NOSCRIPT") => Ok(None),
            Err(error) => Err(self.handle_error(error)),
        }
    }

    async fn publish(&self, mode: PubSubMode, batch: Vec<(Bytes, Bytes)>) -> PipelineResults<()> {
        let results = self.pipeline(mode.publish_commands(batch)).await?;
        Ok(results.into_iter().map(|reply| reply.map(drop)).collect())
    }

    async fn pipeline(&self, commands: Vec<Vec<Bytes>>) -> PipelineResults<Value> {
        let mut pipeline = Pipeline::with_capacity(commands.len());
        for words in &commands {
            pipeline.add_command(command(words));
        }
        let mut connection = self.multiplexed.clone();
        let replies = connection
            .req_packed_commands(&pipeline, 0, commands.len())
            .await
            .map_err(|error| self.handle_error(error))?;
        let results = replies.into_iter().map(|reply| match reply {
            redis::Value::ServerError(error) => Err(self.handle_error(error.into())),
            value => read(value),
        });
        Ok(results.collect())
    }
}

fn command(words: &[Bytes]) -> Cmd {
    let mut command = Cmd::with_capacity(words.len(), words.iter().map(Bytes::len).sum());
    for word in words {
        command.arg(word.as_ref());
    }
    command
}

/// Sends a command, converting `Value::ServerError` to `Err`.
pub(super) async fn request(
    connection: &mut MultiplexedConnection,
    command: &Cmd,
) -> Result<redis::Value, RedisError> {
    match connection.req_packed_command(command).await? {
        redis::Value::ServerError(error) => Err(error.into()),
        reply => Ok(reply),
    }
}

fn read(value: redis::Value) -> Result<Value, StoreError> {
    Ok(match value {
        redis::Value::Nil => Value::Nil,
        redis::Value::Int(number) => Value::Int(number),
        redis::Value::Boolean(value) => Value::Int(value.into()),
        redis::Value::BulkString(text) => Value::Bytes(text.into()),
        redis::Value::VerbatimString { text, .. } => Value::Bytes(text.into()),
        redis::Value::Double(number) => Value::Bytes(number.to_string().into()),
        redis::Value::SimpleString(word) => Value::Status(word),
        redis::Value::Okay => Value::Status("OK".to_owned()),
        redis::Value::Array(values) | redis::Value::Set(values) => list(values)?,
        redis::Value::Map(pairs) => list(pairs.into_iter().flat_map(<[_; 2]>::from))?,
        redis::Value::ServerError(error) => return Err(command_error(error.into()).error),
        other => return Err(StoreError::unreadable(&format!("{other:?}"))),
    })
}

fn list(values: impl IntoIterator<Item = redis::Value>) -> Result<Value, StoreError> {
    values.into_iter().map(read).collect::<Result<_, _>>().map(Value::Array)
}
