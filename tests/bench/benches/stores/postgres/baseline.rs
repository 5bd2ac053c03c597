//! Plain Postgres sessions for the baselines.

use std::future::poll_fn;
use std::sync::Arc;

use tokio::task::AbortHandle;
use tokio_postgres::{AsyncMessage, Client, NoTls};

/// A session that is closed on drop.
pub(crate) struct Session {
    client: Client,
    task: AbortHandle,
}

impl std::ops::Deref for Session {
    type Target = Client;

    fn deref(&self) -> &Client {
        &self.client
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Opens a session.
pub(crate) async fn session(url: &str) -> anyhow::Result<Arc<Session>> {
    let (client, connection) = tokio_postgres::connect(url, NoTls).await?;
    let task = tokio::spawn(async move { drop(connection.await) }).abort_handle();
    Ok(Arc::new(Session { client, task }))
}

/// Opens a session with asynchronous commit, since notifications don't need to be durable.
pub(crate) async fn notifier(url: &str) -> anyhow::Result<Arc<Session>> {
    let session = session(url).await?;
    session.batch_execute("SET synchronous_commit = off").await?;
    Ok(session)
}

/// Listens on `channel`, and calls `on` with each notification's payload.
pub(crate) async fn listener(
    url: &str,
    channel: &str,
    mut on: impl FnMut(&str) + Send + 'static,
) -> anyhow::Result<Session> {
    let (client, mut connection) = tokio_postgres::connect(url, NoTls).await?;
    let task = tokio::spawn(async move {
        while let Some(Ok(message)) = poll_fn(|context| connection.poll_message(context)).await {
            if let AsyncMessage::Notification(reported) = message {
                on(reported.payload());
            }
        }
    });
    let task = task.abort_handle();
    client.batch_execute(&format!("LISTEN {channel}")).await?;
    Ok(Session { client, task })
}
