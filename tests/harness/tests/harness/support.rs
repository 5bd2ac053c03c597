//! Helpers to connect to the server and query it.

use std::time::Duration;

use anyhow::Context;
use tokio::time::timeout;
use tokio_postgres::{Client, NoTls, SimpleQueryMessage};

pub(crate) type Tested = anyhow::Result<()>;

/// A timeout that no operation in these tests should reach.
pub(crate) const LONG: Duration = Duration::from_secs(30);

pub(crate) async fn connect(url: &str) -> anyhow::Result<Client> {
    let (client, connection) = timeout(LONG, tokio_postgres::connect(url, NoTls)).await??;
    // A connection error shows up in the next statement.
    tokio::spawn(async move { drop(connection.await) });
    Ok(client)
}

/// The single value that a statement returns. Uses the simple protocol, which works through every pooler.
pub(crate) async fn value(client: &Client, statement: &str) -> anyhow::Result<String> {
    let messages = timeout(LONG, client.simple_query(statement)).await??;
    let row = messages.iter().find_map(|message| match message {
        SimpleQueryMessage::Row(row) => row.get(0),
        _ => None,
    });
    Ok(row.context("no value")?.to_owned())
}
