//! The SQL that publishes a message from a transaction, independent of any client library.

use std::fmt;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use coordinator_core::{BoxError, BusError, ErrorKind, Topic};
use tokio_postgres::error::SqlState;
use uuid::Uuid;

use crate::bus::PostgresBus;
use crate::bus::publisher::NewLogRow;
use crate::store_error::kind_of;

const VALUES: &str = "$1::text::uuid, pg_catalog.decode($2, 'base64'), pg_catalog.decode($3, 'base64'), \
    $4::text::uuid, $5::text::bigint, $6::text::bigint, $7::text::bigint, \
    pg_catalog.decode($8, 'base64')";

/// The statement that publishes one message from your transaction, for drivers that
/// [`PgTx`](crate::PgTx) doesn't support. Create it with
/// [`Outbox::statement`](crate::Outbox::statement).
///
/// Run [`Self::sql`] with [`Self::parameters`] inside your transaction, and pass the result to
/// [`Self::inserted`]. Create a new statement for each message, even if the payload is the same.
///
/// # Examples
/// ```
/// use coordinator_node::Topic;
/// use coordinator_node::postgres::Outbox;
/// use tokio_postgres::Transaction;
///
/// const SHIPPED: Topic<String> = Topic::new("shipped");
///
/// async fn announce(outbox: &Outbox, tx: &Transaction<'_>, order: String) -> anyhow::Result<()> {
///     let statement = outbox.statement(&SHIPPED, &order)?;
///     let parameters: Vec<_> = statement.parameters().iter().map(|value| value as _).collect();
///     let row = tx.query_one(statement.sql(), &parameters).await?;
///     Ok(statement.inserted(row.get("xid"))?)
/// }
/// ```
#[must_use = "nothing is published until you run the statement"]
pub struct OutboxStatement {
    bus: Arc<PostgresBus>,
    topic: Topic,
    topic_id: Uuid,
    sql: String,
    parameters: [String; 8],
}

impl OutboxStatement {
    pub(super) fn new(bus: &Arc<PostgresBus>, topic: Topic, row: &NewLogRow) -> Self {
        Self {
            bus: bus.clone(),
            topic,
            topic_id: row.topic,
            sql: bus.outbox_insert(VALUES),
            parameters: [
                row.topic.to_string(),
                STANDARD.encode(&row.name),
                STANDARD.encode(&row.origin),
                row.instance.to_string(),
                row.stream.to_string(),
                row.sequence.to_string(),
                row.age.to_string(),
                STANDARD.encode(&row.payload),
            ],
        }
    }

    /// Returns the SQL. Its placeholders (`$1`, `$2`, …) each appear once, in order. It returns one
    /// row with a `text` column named `xid`.
    pub fn sql(&self) -> &str {
        &self.sql
    }

    /// Returns the parameters, which all have the type `text`.
    pub fn parameters(&self) -> &[String] {
        &self.parameters
    }

    /// Watches the transaction `xid`, and wakes the subscribers as soon as it commits. Without this
    /// call, they receive the message up to a second later.
    ///
    /// # Errors
    /// Returns [`BusError::Rejected`] if `xid` isn't a transaction ID.
    pub fn inserted(self, xid: &str) -> Result<(), BusError> {
        let Ok(xid) = xid.parse() else {
            let reason = "pass the `xid` column that the statement returned to `inserted`";
            return Err(BusError::rejected("publish to", &self.topic, reason));
        };
        self.bus.watch_commit(xid, self.topic_id);
        Ok(())
    }

    /// Interprets your client's error, given the server's SQLSTATE `code`.
    pub fn error(&self, code: Option<&str>, source: BoxError) -> BusError {
        if code.is_some_and(|code| kind_of(&SqlState::from_code(code)) == ErrorKind::Rejected) {
            BusError::rejected("publish to", &self.topic, source)
        } else {
            BusError::unavailable("publish to", &self.topic, source)
        }
    }
}

impl fmt::Debug for OutboxStatement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("OutboxStatement").field("topic", &self.topic).finish_non_exhaustive()
    }
}
