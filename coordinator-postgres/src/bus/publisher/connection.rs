//! One connection of the publishing session.

use std::pin::pin;
use std::time::Duration;

use futures_util::future::{Either, select};
use tokio::time::{Instant, timeout};
use tokio_postgres::{Row, Statement};
use uuid::Uuid;

use super::PublishBatch;
use super::rows::NewLogRow;
use crate::connections::{Connections, timeouts_without_idle_limit};
use crate::error::ConnectError;
use crate::notifier::NotificationKind;
use crate::packet::Charset;
use crate::query::{Param, column};
use crate::server_info;
use crate::session::Session;
use crate::store_error::StoreError;

/// Returns no rows: one for each packet would be useless traffic.
const NOTIFY: &str = "select 1 from unnest($2::text[]) as packet \
    where pg_catalog.pg_notify($1, packet) is null";

/// For a single message. Without an array the round trip is a tenth shorter.
const NOTIFY_ONE: &str = "select pg_catalog.pg_notify($1, $2)";

const INSERT: &str = "insert into {schema}.log \
    (topic, name, origin, instance, stream, sequence, age, beacon, payload) \
    select * from unnest($1::uuid[], $2::bytea[], $3::bytea[], $4::uuid[], $5::bigint[], \
    $6::bigint[], $7::bigint[], $8::boolean[], $9::bytea[])";

/// For a single row. The plan of the statement above depends on the number of rows, so it is made
/// anew each time, which takes longer than storing a row.
const INSERT_ONE: &str = "insert into {schema}.log \
    (topic, name, origin, instance, stream, sequence, age, beacon, payload) \
    values ($1, $2, $3, $4, $5, $6, $7, $8, $9)";

const NUMBER: &str = "select {schema}.log_number($1::uuid[])";

const STORE_PAYLOAD: &str = "insert into {schema}.spill (payload) values ($1) returning id";

/// A message that is reported as stored must survive a crash of the server (U9).
const SETUP: &str = "select pg_catalog.current_setting('server_encoding'), \
    case pg_catalog.current_setting('synchronous_commit') when 'off' \
    then pg_catalog.set_config('synchronous_commit', 'local', false) end";

/// The same for one statement.
const DURABLY: &str = "where case pg_catalog.current_setting('synchronous_commit') when 'off' \
    then pg_catalog.set_config('synchronous_commit', 'local', true) else '' end is not null";

/// A statement. Behind a pooler it cannot be prepared: the next one may meet another session.
#[derive(Debug)]
enum Sql {
    Prepared(Statement),
    Text(String),
}

#[derive(Debug)]
pub(super) struct Connection {
    session: Session,
    /// How long it took to open and prepare the session.
    dial_time: Duration,
    channel: String,
    charset: Charset,
    notify: Sql,
    notify_one: Sql,
    insert: Sql,
    insert_one: Sql,
    number: Sql,
    store_payload: Sql,
}

impl Connection {
    pub(super) async fn dial(connections: &Connections) -> Result<Self, StoreError> {
        let started = Instant::now();
        // Poolers refuse our settings.
        let timeouts = connections.listener();
        let timeouts = timeouts.map(|_| timeouts_without_idle_limit(&connections.config));
        let dialled = connections.target.dial(timeouts).await;
        let session = dialled.map_err(StoreError::unavailable)?;
        let limit = connections.config.connect_timeout;
        let prepared = timeout(limit, Self::prepare(session, connections, started)).await;
        let silent =
            |_| StoreError::unavailable(format!("a new session gave no answer within {limit:?}"));
        prepared.map_err(silent)?.map_err(StoreError::unavailable)
    }

    async fn prepare(
        session: Session,
        connections: &Connections,
        started: Instant,
    ) -> Result<Self, ConnectError> {
        server_info::handshake(&session, &connections.target).await?;
        let failed = |error| ConnectError::failed("prepare the bus's session", error);
        let client = session.client();
        let is_pooled = connections.listener().is_none();
        let (charset, insert) = if is_pooled {
            // No packets are sent here, and no setting may stay in a session that others get next.
            (Charset::Ascii, format!("{INSERT} {DURABLY}"))
        } else {
            let rows = client.query_typed(SETUP, &[]).await.map_err(failed)?;
            let encoding = rows.first().map_or("", |row| row.get(0));
            (Charset::of(encoding), INSERT.to_owned())
        };
        let prepare = async |statement: &str| {
            let text = connections.sql(statement);
            if is_pooled {
                return Ok(Sql::Text(text));
            }
            client.prepare(&text).await.map(Sql::Prepared)
        };
        Ok(Self {
            charset,
            channel: connections.schema.channel(),
            notify: prepare(NOTIFY).await.map_err(failed)?,
            notify_one: prepare(NOTIFY_ONE).await.map_err(failed)?,
            insert: prepare(&insert).await.map_err(failed)?,
            insert_one: prepare(INSERT_ONE).await.map_err(failed)?,
            number: prepare(NUMBER).await.map_err(failed)?,
            store_payload: prepare(STORE_PAYLOAD).await.map_err(failed)?,
            dial_time: started.elapsed(),
            session,
        })
    }

    pub(super) fn charset(&self) -> Charset {
        self.charset
    }

    pub(super) fn dial_time(&self) -> Duration {
        self.dial_time
    }

    pub(super) fn is_ended(&self) -> bool {
        self.session.is_ended()
    }

    pub(super) fn close(&self) {
        // The driver notices the closed socket only later, and the next sender asks at once.
        self.session.abandon("it answers no more");
        self.session.close();
    }

    /// Stores the rows first, then notifies, in separate commits: a commit with a NOTIFY takes a
    /// lock of the whole server, and rows in it would lose their group commit. All statements are
    /// sent at once, and the server executes them in order.
    pub(super) async fn send(
        &self,
        batch: &PublishBatch,
        uses_counter: bool,
    ) -> Result<(), StoreError> {
        let store = self.store(&batch.rows);
        let topics: Vec<Uuid> = batch.notify_topics.iter().copied().collect();
        let number = async {
            if !uses_counter || topics.is_empty() {
                return Ok(());
            }
            self.execute(&self.number, &[&topics]).await
        };
        let notifications = batch.notify_topics.iter();
        let notifications: Vec<String> = notifications
            .map(|topic| NotificationKind::Log.payload(&topic.simple().to_string()))
            .collect();
        let payloads = batch.packets.iter().chain(&notifications);
        let payloads: Vec<&str> = payloads.map(String::as_str).collect();
        let notify = async {
            let channel = &self.channel;
            match payloads.as_slice() {
                [] => Ok(()),
                [one] => self.execute(&self.notify_one, &[channel, one]).await,
                _ => self.execute(&self.notify, &[channel, &payloads]).await,
            }
        };
        // Polled in this order, and therefore sent in it.
        let announced = async {
            let (numbered, notified) = tokio::join!(biased; number, notify);
            numbered.and(notified)
        };
        match select(pin!(store), pin!(announced)).await {
            Either::Left((Ok(()), announced))
                if batch.rows.is_empty() || !batch.packets.is_empty() =>
            {
                announced.await
            }
            // Stored messages arrive even without a notification, because readers also poll.
            Either::Left((stored, _)) => stored,
            Either::Right((announced, store)) => store.await.and(if batch.packets.is_empty() {
                Ok(())
            } else {
                announced
            }),
        }
    }

    pub(super) async fn store_payload(&self, payload: &[u8]) -> Result<i64, StoreError> {
        let row = self.query(&self.store_payload, &[&payload]).await?.pop();
        Ok(row.ok_or_else(|| StoreError::unreadable("nothing"))?.get(0))
    }

    async fn store(&self, rows: &[NewLogRow]) -> Result<(), StoreError> {
        match rows {
            [] => Ok(()),
            // Behind a pooler every statement is planned anew, and only the other one is durable.
            [row] if matches!(self.insert_one, Sql::Prepared(_)) => {
                let values: [&dyn Param; _] = [
                    &row.topic,
                    &&row.name[..],
                    &&row.origin[..],
                    &row.instance,
                    &row.stream,
                    &row.sequence,
                    &row.age,
                    &row.beacon,
                    &&row.payload[..],
                ];
                self.execute(&self.insert_one, &values).await
            }
            _ => {
                let columns: [&dyn Param; _] = [
                    &column(rows, |row| row.topic),
                    &column(rows, |row| &row.name[..]),
                    &column(rows, |row| &row.origin[..]),
                    &column(rows, |row| row.instance),
                    &column(rows, |row| row.stream),
                    &column(rows, |row| row.sequence),
                    &column(rows, |row| row.age),
                    &column(rows, |row| row.beacon),
                    &column(rows, |row| &row.payload[..]),
                ];
                self.execute(&self.insert, &columns).await
            }
        }
    }

    async fn execute(&self, sql: &Sql, parameters: &[&dyn Param]) -> Result<(), StoreError> {
        self.query(sql, parameters).await.map(drop)
    }

    async fn query(&self, sql: &Sql, parameters: &[&dyn Param]) -> Result<Vec<Row>, StoreError> {
        match sql {
            Sql::Prepared(statement) => {
                let values = column(parameters, |parameter| parameter.typed().0);
                let answer = self.session.client().query(statement, &values).await;
                answer.map_err(|error| self.session.call_error(error))
            }
            Sql::Text(text) => self.session.query(text, parameters).await,
        }
    }
}
