//! Caches prepared statements for the most frequent requests.

use std::collections::BTreeMap;

use coordinator_backend_kit::Mutex;
use tokio_postgres::{Error, Row, Statement};

use super::client::Client;
use crate::query::{Param, typed};

/// The prepared statements of one session, by their text.
#[derive(Debug, Default)]
pub(super) struct PreparedStatements(Mutex<BTreeMap<String, Preparation>>);

#[derive(Debug, Clone)]
enum Preparation {
    /// The attempt is still in flight, or was canceled.
    Started,
    Done(Statement),
}

impl PreparedStatements {
    /// Runs a statement in one round trip. It is sent on the first poll, like any other request.
    pub(super) async fn query(
        &self,
        client: &Client,
        text: &str,
        parameters: &[&dyn Param],
    ) -> Result<Vec<Row>, Error> {
        let parameters = typed(parameters);
        let (values, types): (Vec<_>, Vec<_>) = parameters.iter().cloned().unzip();
        let cached = self.0.lock().get(text).cloned();
        match cached {
            Some(Preparation::Done(statement)) => client.query(&statement, &values).await,
            Some(Preparation::Started) => client.query_typed(text, &parameters).await,
            None => {
                // Try only once, because a canceled attempt leaks its statement on the server.
                self.0.lock().insert(text.to_owned(), Preparation::Started);
                let (statement, rows) = tokio::join!(
                    biased;
                    client.prepare_typed(text, &types),
                    client.query_typed(text, &parameters)
                );
                match statement {
                    Ok(statement) => {
                        self.0.lock().insert(text.to_owned(), Preparation::Done(statement))
                    }
                    // Nothing was prepared, so try again once the cause has been repaired.
                    Err(_) => self.0.lock().remove(text),
                };
                rows
            }
        }
    }
}
